"""The documents are complete, and their links and names resolve."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

import pytest

from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import RunSubcommand
from anchor.cli.usage import manual
from anchor.node.monitoring.metric_definitions import SECTIONS
from anchor.testing import plugin
from tests.docs import reference
from tests.support.agent.discovery_page import COMMANDS as DISCOVERY_COMMANDS
from tests.support.docs.pages import PAGES, README, ROOT

DOCUMENTS = [README, *PAGES, *ROOT.glob("tests/**/*.md"), *ROOT.glob(".github/*.md")]


def test_the_reference_is_current() -> None:
    for path, content in reference.render().items():
        assert path.read_text() == content, f"run {reference.COMMAND}"


def test_every_metric_that_the_manual_names_exists() -> None:
    named = {name for page in PAGES for name in re.findall(r"`(anchor_\w+)", page.read_text())}
    named -= vars(plugin).keys()  # the pytest fixtures
    assert named == {metric.name for metrics in SECTIONS.values() for metric in metrics}


def test_help_lists_every_page_that_a_message_names() -> None:
    files = [
        *ROOT.glob("anchor/**/*.py"),
        *ROOT.glob("anchor/**/*.js"),
        *ROOT.glob("examples/**/*.y*ml"),
    ]
    pattern = re.compile(r"(?:['`]|anchor\.pyz |\{program\} )help ([a-z][a-z-]+)")
    named = {name for file in files for name in pattern.findall(file.read_text())}
    shortcuts = {"flags", "connecting", "etcd-tls"}  # for `--help`, and for TLS errors
    assert named - {*manual.pages()} == shortcuts <= manual.TOPICS.keys()


def test_the_readme_marks_its_start_and_test_commands() -> None:
    """``.ci/run`` and ``test_readme.py`` find the commands by these markers."""
    pattern = r"^<!-- (\w+) -->\n```sh\n(.*?)\n```$"
    marked = dict(re.findall(pattern, README.read_text(), re.MULTILINE | re.DOTALL))
    assert marked.keys() == {"start", "tests", "client"}
    assert marked["tests"] == "python3 -m tests"
    first_screen = README.read_text().splitlines()[:24]
    assert {marked["start"], marked["tests"]} <= {*first_screen}


def test_every_page_has_a_link_in_the_readme_or_is_a_reference_with_one_in_a_task_page() -> None:
    section = README.read_text().partition("\n## Manual\n")[2]
    linked = {*re.findall(r"anchor/manual/([\w-]+)\.md", section)}
    for page in PAGES:
        if not page.stem.startswith(("reference-", "releases")):
            linked |= {*re.findall(r"\]\((reference-\w+)\.md", page.read_text())}
    assert linked == {*manual.pages()}


def anchors(document: Path) -> set[str]:
    """Return the link anchors that GitHub generates for a document's headings."""
    titles = re.findall(r"^#+ (.*)$", document.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in titles}


@pytest.mark.costly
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


def test_the_commands_that_keep_a_file_in_etc_current_are_valid() -> None:
    """``test_readme.py`` runs the other commands of this page."""
    text = (manual.DIRECTORY / "delivery.md").read_text().replace("\\\n", "")
    lines = re.findall(r"anchor\.pyz (sync .*/etc/.*)", text)
    assert len(lines) == 2
    for line in lines:
        assert isinstance(parse_command_line(shlex.split(line), {}, "anchor"), RunSubcommand), line


def test_the_commands_of_the_page_on_discovery_are_valid() -> None:
    """``tests/agent/discovery`` runs most of them."""
    assert DISCOVERY_COMMANDS
    for line in DISCOVERY_COMMANDS:
        words = shlex.split(line, comments=True)
        assert isinstance(parse_command_line(words, {}, "anchor"), RunSubcommand), line


@pytest.mark.parametrize("page", [README, *PAGES], ids=lambda path: path.name)
def test_no_recipe_reaches_another_host_without_tls(page: Path) -> None:
    """The tests that run the recipes would not notice, because they replace the addresses."""
    hosts = set(re.findall(r"http://([\w.-]+):800\d", page.read_text()))
    assert hosts <= {"localhost", "127.0.0.1", "anchor"}  # the last is a chart without TLS


def test_every_unit_outlives_a_child_that_is_killed_for_its_memory() -> None:
    """Otherwise systemd stops ``exec``, which then reports no crash to its rollout."""
    text = "".join(page.read_text() for page in (README, *PAGES))
    units = re.findall(r"^\[Service\]$.*?```", text, re.DOTALL | re.MULTILINE)
    assert units
    for unit in units:
        assert "\nOOMPolicy=continue\n" in unit, unit
