"""The documents are complete, and their links and names resolve."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import pytest

from anchor.cli import manual
from anchor.cli.options.options import NODE_OPTIONS, SUBCOMMAND_OPTIONS
from anchor.cli.parse.subcommands import ALL_SUBCOMMANDS
from tests.docs.pages import PAGES, README, ROOT

if TYPE_CHECKING:
    from pathlib import Path

DOCUMENTS = [README, *PAGES, *ROOT.glob("tests/*.md"), *ROOT.glob(".github/*.md")]
FLAGS_PAGE = (manual.DIRECTORY / "flags.md").read_text()


def test_the_manual_lists_every_flag_and_no_other() -> None:
    node_section, _, subcommand_section = FLAGS_PAGE.partition("\n## Subcommands\n")
    listed = set(re.findall(r"^\| `(--[a-z-]+)[ `]", node_section, re.MULTILINE))
    assert listed - {"--version"} == {option.flag for option in NODE_OPTIONS}
    listed = set(re.findall(r"`(--[a-z-]+) ", subcommand_section))
    assert {option.flag for option in SUBCOMMAND_OPTIONS} <= listed


def test_the_manual_lists_every_subcommand() -> None:
    rows = re.findall(r"^\| (`.*) \|.*\|$", FLAGS_PAGE, re.MULTILINE)
    for subcommand in ALL_SUBCOMMANDS:
        assert any(f"`{subcommand}" in row for row in rows), subcommand


def test_the_readme_marks_its_start_and_test_commands() -> None:
    """``.ci/run`` and ``test_readme.py`` find the commands by these markers."""
    pattern = r"^<!-- (\w+) -->\n```sh\n(.*?)\n```$"
    marked = dict(re.findall(pattern, README.read_text(), re.MULTILINE | re.DOTALL))
    assert marked.keys() == {"start", "tests", "client"}
    assert marked["tests"] == "python3 -m tests"


def test_the_readme_lists_every_page_with_its_summary() -> None:
    pattern = r"^\| \[([\w-]+)\]\(anchor/manual/\1\.md\) \| (.*) \|$"
    assert dict(re.findall(pattern, README.read_text(), re.MULTILINE)) == manual.pages()


def anchors(document: Path) -> set[str]:
    """Return the link anchors that GitHub generates for a document's headings."""
    titles = re.findall(r"^#+ (.*)$", document.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in titles}


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: str(path.relative_to(ROOT)))
def test_links_and_named_files_exist(document: Path) -> None:
    text = document.read_text()
    for name, anchor in re.findall(r"\]\((?!https?:)([^)#]*)#?([^)]*)\)", text):
        target = document.parent / name if name else document
        assert target.exists(), name
        assert not anchor or anchor in anchors(target), f"{name}#{anchor}"
    for name in re.findall(r"`((?:tests|examples|anchor|proto|\.ci|\.github)/[\w./]*)`", text):
        assert (ROOT / name).exists(), name


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: str(path.relative_to(ROOT)))
def test_named_test_commands_exist(document: Path) -> None:
    for module in re.findall(r"-m\s+(tests[\w.]*\w)", document.read_text()):
        path = ROOT / module.replace(".", "/")
        assert path.with_suffix(".py").exists() or (path / "__main__.py").exists(), module


@pytest.mark.parametrize("document", [README, *PAGES], ids=lambda path: path.stem)
def test_lines_have_at_most_100_columns(document: Path) -> None:
    """Table rows are exempt: Markdown cannot wrap them, and ``help`` does."""
    for line in document.read_text().splitlines():
        assert len(line) <= 100 or line.startswith("|"), line
