"""The manual's pages as a terminal shows them."""

from __future__ import annotations

import os
import pty
import re
import subprocess

import pytest

from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import Plan, Show, UsageErrors
from anchor.cli.usage import manual
from anchor.cli.usage.search import format_results
from tests.support.cli.processes import COMMAND, environment, run

PAGE = """\
# Example: what it shows

See [the other page](other.md#there), [here](#here) and [the RFC](https://rfc.example).

![A picture](picture.svg)

<!-- mark -->
```sh
[a](b.md) stays | as it is
```

| flag | what for |
|---|---|
| `--one` | a `text` that is long enough to be continued on a second line of the terminal |
| `--another N` | short |

| | |
|---|---|
| no head | |
"""

SHOWN = """\
# Example: what it shows

See the other page (help other), here and the RFC (https://rfc.example).

    [a](b.md) stays | as it is

  flag         what for
  --one        a `text` that is long enough to be continued on a second line of
               the terminal
  --another N  short

  no head
"""


def plan(line: str) -> Plan:
    """Parse a command line."""
    return parse_command_line(line.split(), {}, "anchor")


def test_markdown_is_converted_to_readable_text() -> None:
    """Tables become columns, code is unchanged, and links name a help page."""
    assert manual.as_text(PAGE) == SHOWN


@pytest.mark.parametrize(
    ("link", "shown"),
    [
        ("[undo](history.md#undoing-changes)", 'undo (help history, "Undoing changes")'),
        ("[undoing changes](history.md#undoing-changes)", "undoing changes (help history)"),
        ("[these steps](#a-nodes-disk)", 'these steps (see "A node\'s disk")'),
    ],
)
def test_a_link_names_its_heading(link: str, shown: str) -> None:
    assert manual.as_text(f"{link}\n\n## A node's disk\n").splitlines()[0] == shown


@pytest.mark.parametrize("name", manual.pages())
def test_every_page_fits_a_terminal(name: str) -> None:
    """Only code lines may be wider than 80 columns."""
    shown = plan(f"help {name}")
    assert isinstance(shown, Show)
    assert shown.is_page
    for line in shown.text.splitlines():
        assert len(line) <= 80 or line.startswith("    "), line
        assert "](" not in line, line


@pytest.mark.parametrize("name", manual.TOPICS)
def test_every_topic_shows_a_page(name: str) -> None:
    shown = plan(f"help {name}")
    assert isinstance(shown, Show)
    assert shown.is_page


def test_a_topic_starts_at_its_section() -> None:
    start = "This is a part of the page 'reference-cli'.\n\n## Connecting"
    assert plan("help connecting").text.startswith(start)


def test_help_lists_the_pages_after_the_subcommands() -> None:
    shown = plan("help")
    assert isinstance(shown, Show)
    assert not shown.is_page
    rows = shown.text.partition("\nManual (")[2]
    listed = []
    for task, names in re.findall(r"^  (\S.*?)  (.*(?:\n   .*)*)", rows, re.MULTILINE):
        prefix = "reference-" if task == "reference-TOPIC" else ""
        listed += [prefix + name for name in re.findall(r"[\w-]+", names)]
    assert sorted(listed) == sorted(manual.pages())


@pytest.mark.parametrize("subcommand", ["get", "member add", "dashboard", "snapshot", "recover"])
def test_help_subcommand_equals_subcommand_help(subcommand: str) -> None:
    assert plan(f"help {subcommand}") == plan(f"{subcommand} --help")


@pytest.mark.parametrize(
    ("name", "ending"),
    [("nonsense", "manual"), ("../nonsense", "manual"), ("(*", "manual"), ("stauts", "status?")],
)
def test_a_word_that_the_manual_lacks_is_an_error(name: str, ending: str) -> None:
    result = plan(f"help {name}")
    assert isinstance(result, UsageErrors)
    (line,) = result.lines
    assert line.startswith(f"help: {name}: unknown page or subcommand")
    assert line.endswith(ending)


@pytest.mark.costly
@pytest.mark.parametrize("name", manual.pages())
def test_the_command_of_a_search_result_opens_its_section(name: str) -> None:
    title, *sections = manual.sections(name)
    for section in (title, *sections):
        command = format_results([section], "").splitlines()[-1]
        lines = plan(command).text.splitlines()
        assert lines[0 if section is title else 2].lstrip("# ") == section.heading


def test_help_backup_shows_the_page_and_keeps_the_subcommand() -> None:
    assert plan("help backup") == plan("help backups")
    assert plan("help backup confirm") == plan("backup confirm --help")


def test_the_cells_of_a_wide_table_stay_in_their_columns() -> None:
    table = f"""\
| Gap | anchor | etcd |
|---|---|---|
| {"long " * 10} | 0.06 (0.04 to 0.06) | 1.25 (0.94 to 1.52) |
"""
    assert manual.as_text(table).splitlines()[:3] == [
        "  Gap                                   anchor               etcd",
        "  long long long long long long long    0.06 (0.04 to 0.06)  1.25 (0.94 to 1.52)",
        "  long long long",
    ]


def on_a_terminal(*arguments: str, **environ: str) -> str:
    """Run the program on a pseudo-terminal and return its output."""
    terminal, end = pty.openpty()
    command = [*COMMAND, *arguments]
    variables = {**environment(**environ), "TERM": "xterm"}
    with subprocess.Popen(command, stdin=end, stdout=end, stderr=end, env=variables) as process:
        os.close(end)
        output = b""
        while True:
            try:
                output += os.read(terminal, 1 << 16)
            except OSError:  # the program has closed the terminal
                break
        os.close(terminal)
    assert process.returncode == 0
    return output.decode()


@pytest.mark.system
def test_the_pager_is_used_only_on_a_terminal() -> None:
    shown = on_a_terminal("help", "guarantees", MANPAGER="", PAGER="sed s/^/paged:/")
    assert shown.startswith("paged:# Guarantees")
    elsewhere = run("help", "guarantees", MANPAGER="", PAGER="sed s/^/paged:/").stdout.decode()
    assert elsewhere == f"{manual.page('guarantees')}\n"


@pytest.mark.system
def test_a_missing_pager_is_skipped() -> None:
    shown = on_a_terminal("help", "guarantees", MANPAGER="no-such-pager", PAGER="sed s/^/paged:/")
    assert shown.startswith("paged:# Guarantees")
