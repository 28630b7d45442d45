"""Formats ``--help``: the overview, and the help of a subcommand or a group of them."""

from __future__ import annotations

import os
import re
import textwrap
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from anchor.cli.usage import manual

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from anchor.cli.options.options import Option

WIDTH = 80
_LEFT_COLUMN_WIDTH = 28
_BARE_PROGRAM = re.compile(r"(?<!/)anchor\.pyz")  # An example that gives a path needs that path.

_EXIT_CODES = """\
Exit codes: 0 success, 1 error, 2 usage error, 3 not found, 4 conflict or txn
conditions not met, 5 no leader, 6 lock held by another client, 7 unreachable,
8 keys differ (only with --exit-code)."""

_POINT_HELP = """\
POINT is a revision (4711), an age (10m, 1h30m, 2d) or a date and time
('2026-03-01 09:30', 2026-03-01T08:30:00Z). Without a zone it is local time."""

_CONNECTING = "Connecting: --endpoints HOST:PORT,...; 'help connecting' has TLS and --timeout"

_OVERVIEW = """\
anchor: a strongly consistent key-value store on Raft, in one file.

Try it: three nodes on this machine, with data in ./data; Ctrl-C stops them
  {program} --cluster 3

Run a cluster: create certificates with 'secure new', and start each node
  {program} --id node1 --secure node1 --host 0.0.0.0 --advertise host1 \\
    --bootstrap-expect 3 --peers host1:7001,host2:7001,host3:7001

Use it: any node accepts any request
  curl -X PUT http://localhost:8001/kv/mykey -d 'myvalue'
  {program} get mykey

Subcommands (each has its own --help; --endpoints HOST:PORT,... names the nodes)
{subcommands}

{exit_codes}

Manual ({program} help NAME reads a page or searches; 'help flags' has all flags)
{pages}
"""


class Help(NamedTuple):
    """The parts of a subcommand's ``--help``."""

    synopsis: str
    summary: str
    examples: tuple[str, ...]
    """Shell commands that run ``anchor.pyz``, the common case first."""
    page: str
    """The manual page that covers the subcommand."""
    details: str = ""
    """Paragraphs. One that is a single line is wrapped."""
    flags: Sequence[Option] = ()
    """Its own flags, without those for connecting."""
    connects: bool = False
    has_exit_codes: bool = False
    """Whether it has others than success, error and usage error."""


def subcommand_help(program: str, parts: Help) -> str:
    """Return the ``--help`` text of one subcommand or action."""
    sections = [
        _format_examples(program, parts.examples),
        f"Usage: {program} {usage_of(parts)}\n  {parts.summary}",
    ]
    if parts.flags:
        sections.append(f"Options\n{_format_options(parts.flags)}")
    sections += [
        each if "\n" in each else textwrap.fill(each, WIDTH, break_on_hyphens=False)
        for each in parts.details.split("\n\n")
        if each
    ]
    if any(flag.metavar == "POINT" for flag in parts.flags):
        sections.append(_POINT_HELP)
    if parts.has_exit_codes:
        sections.append(_EXIT_CODES)
    return "\n\n".join((*sections, _footer(program, parts)))


def usage_of(parts: Help) -> str:
    """Return the synopsis with the place of the options, which precede ``-- COMMAND``."""
    usage, *command = re.split(r"(?= \[?-- )", parts.synopsis)
    options = " [options]" if parts.flags or parts.connects else ""
    return "".join((usage, options, *command))


def group_help(program: str, group: Sequence[Help]) -> str:
    """Return the ``--help`` text of a word such as ``token``, which several subcommands share."""
    examples = _format_examples(program, group[0].examples)
    rows = _format_columns((each.synopsis, each.summary) for each in group)
    footer = _footer(program, group[0])
    return f"{examples}\n\nSubcommands (each has its own --help)\n{rows}\n\n{footer}"


def _format_examples(program: str, examples: Sequence[str]) -> str:
    heading = "Examples" if len(examples) > 1 else "Example"
    commands = _BARE_PROGRAM.sub(lambda _: program, "\n".join(examples))
    return f"{heading}\n{textwrap.indent(commands, '  ')}"


def _footer(program: str, parts: Help) -> str:
    page = f"Manual: {program} help {parts.page}"
    return f"{_CONNECTING}\n{page}" if parts.connects else page


def program_name(argv0: str) -> str:
    """Return the command that a user would type to run this program, given ``sys.argv[0]``."""
    path = Path(argv0)
    if path.name in {"__main__.py", "-c", ""}:
        return "python -m anchor"
    if path.parent == Path() or str(path.parent) in os.environ.get("PATH", "").split(os.pathsep):
        return path.name
    try:
        return f"./{path.relative_to(Path.cwd())}"
    except OSError, ValueError:  # the working directory was deleted, or is not a parent
        return str(path)


def overview(program: str, names_by_task: Mapping[str, Iterable[str]]) -> str:
    """Return the top-level ``--help`` text, which lists the first word of each subcommand."""
    rows = [
        (task, ", ".join(dict.fromkeys(name.split()[0] for name in names)))
        for task, names in names_by_task.items()
    ]
    left_width = max(map(len, names_by_task))
    tasks = _format_columns(rows, left_width)
    pages = _format_columns(_page_rows().items(), left_width)
    text = _OVERVIEW.format(program=program, subcommands=tasks, exit_codes=_EXIT_CODES, pages=pages)
    return text.rstrip()


def _page_rows() -> dict[str, str]:
    """Return the names of the pages for each task, and then the topics of the reference."""
    rows = {task: ", ".join(names) for task, names in manual.PAGES_BY_TASK.items()}
    references = (name for name in manual.pages() if name.startswith("reference-"))
    topics = (name.removeprefix("reference-") for name in references)
    return rows | {"reference-TOPIC": ", ".join(topics)}


def usage_hint(program: str, *, first_time: bool) -> str:
    """Return the hint that follows a usage error; ``first_time``: no options were given."""
    if first_time:
        return f"To try a local cluster: {program} --cluster 3\nAll options: {program} help flags"
    return f"Try: {program} --help"


def _format_options(options: Iterable[Option]) -> str:
    """Format flags and their descriptions as two columns."""
    return _format_columns(
        (f"{each.short}, {each.flag} {each.metavar}".strip(", "), each.help) for each in options
    )


def _format_columns(rows: Iterable[tuple[str, str]], left_width: int = _LEFT_COLUMN_WIDTH) -> str:
    """Format two indented columns, and wrap the second."""
    return "\n".join(
        textwrap.fill(
            text,
            WIDTH,
            initial_indent=f"  {left:<{left_width}}  ",
            subsequent_indent=" " * (left_width + 4),
            break_on_hyphens=False,
        )
        for left, text in rows
    )
