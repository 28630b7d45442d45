"""The manual that ships with the program: one Markdown page per topic, in ``anchor/manual``.

For a terminal, tables become columns and links name the ``help`` page and its heading. Every file
is a page. Its first line, ``# Title: summary``, supplies the summary that ``help`` lists.
"""

from __future__ import annotations

import os
import re
import textwrap
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

DIRECTORY = Path(__file__).parents[2] / "manual"
MOVED_PAGES = {  # `help` still accepts these names, and shows a page from this heading on
    "architecture": ("guarantees", ""),
    "archive": ("backups", "Scheduling backups"),
    "certificates": ("security", "Using your own CA"),
    "client": ("python", ""),
    "config": ("python", "Keeping configuration current"),
    "connecting": ("reference-cli", "Connecting"),
    "console": ("monitoring", "Using the web console"),
    "containers": ("deploy", "Running in containers"),
    "control-plane": ("kubernetes", "Replacing the etcd of a control plane"),
    "diagnostics": ("monitoring", "Checking a cluster"),
    "errors": ("reference-api", "Error codes"),
    "etcd-tls": ("reference-etcd", "Moving from etcd with mutual TLS"),
    "flags": ("reference-cli", ""),
    "importing": ("keys", "Importing a file or a directory"),
    "installation": ("start", ""),
    "limits": ("guarantees", "Limits"),
    "metrics": ("reference-api", "Metrics"),
    "migration": ("etcd", "Moving from etcd to anchor"),
    "operating": ("troubleshooting", ""),
    "overload": ("guarantees", ""),
    "packages": ("guarantees", ""),
    "performance": ("guarantees", "Performance"),
    "production": ("deploy", "Going to production"),
    "promises": ("guarantees", ""),
    "proxies": ("http", "Running behind a proxy"),
    "scheduling": ("locks", "Scheduling jobs"),
    "systemd": ("deploy", "Running a systemd service"),
    "testing": ("python", "Testing with pytest"),
    "undo": ("history", "Undoing changes"),
    "upgrading": ("membership", "Upgrading"),
    "witness-storage": ("reference-operations", "Witness storage"),
}
WIDTH = 80
_MAX_INDENT = 38  # maximum indent of a table's wrapped last column

_FENCE = re.compile(r"^ *```.*\n", re.MULTILINE)
_HIDDEN = re.compile(r"^ *(?:!\[|<!--).*\n", re.MULTILINE)  # images and comments
_LINK = re.compile(r"\[([^]]+)\]\(([^)#]*)#?([^)]*)\)")
_HEADING = re.compile(r"^##+ (.*)", re.MULTILINE)
_PARAGRAPH = re.compile(
    r"^( *(?:- |\d+\. )?)[^|#\s].*(?:\n *(?!- |\d+\. )[^|#\s].*)*", re.MULTILINE
)
_TABLE = re.compile(r"(?:^\|.*\n)+", re.MULTILINE)


def pages() -> dict[str, str]:
    """Return the summary of each page, by name."""
    found = {}
    for path in sorted(DIRECTORY.glob("*.md")):
        with path.open(encoding="utf-8") as file:
            found[path.stem] = file.readline().partition(": ")[2].rstrip()
    return found


def page(name: str) -> str:
    """Return a page, or the place to which it has moved, as text for a terminal."""
    name, heading = MOVED_PAGES.get(name, (name, ""))
    text = as_text((DIRECTORY / f"{name}.md").read_text(encoding="utf-8"))
    if heading:
        section = text[text.index(f"\n## {heading}\n") :]
        text = f"This is a part of the page '{name}'.\n{section}"
    return text.rstrip()


def show_in_pager(text: str) -> None:
    """Show text in ``$PAGER``, or in the default pager if that program is not installed."""
    import pydoc  # noqa: PLC0415 - only a page on a terminal needs it
    from shutil import which  # noqa: PLC0415 - the same

    for name in ("MANPAGER", "PAGER"):
        command = os.environ.get(name, "").split()
        if command and not which(command[0]):
            del os.environ[name]
    pydoc.pager(f"{text}\n")


def as_text(markdown: str) -> str:
    """Convert Markdown to text for a terminal."""
    parts = _FENCE.split(markdown)  # odd parts are code blocks
    shown = [
        _code(part) if number % 2 else _prose(part, markdown) for number, part in enumerate(parts)
    ]
    return re.sub(r"\n{3,}", "\n\n", "".join(shown))


def _code(text: str) -> str:
    return textwrap.indent(text, "    ")


def _prose(text: str, markdown: str) -> str:
    text = _LINK.sub(lambda link: _format_link(link, markdown), _HIDDEN.sub("", text))
    return _TABLE.sub(_format_table, _PARAGRAPH.sub(_wrap, text))


def _wrap(paragraph: re.Match[str]) -> str:
    """Wrap a paragraph or a list item again if a line is too long, as a link can make it."""
    text, marker = paragraph[0], paragraph[1]
    if max(map(len, text.split("\n"))) <= WIDTH:
        return text
    words, indent = " ".join(text[len(marker) :].split()), " " * len(marker)
    wrapper = textwrap.TextWrapper(WIDTH, marker, indent, break_on_hyphens=False)
    return wrapper.fill(words)


def _format_link(link: re.Match[str], markdown: str) -> str:
    """Return a link of the page ``markdown`` as its text and the place that it leads to."""
    text, target, fragment = link.groups()
    places = []
    if target.endswith(".md"):
        path = DIRECTORY / target
        places.append(f"help {path.stem}")
        markdown = path.read_text(encoding="utf-8") if path.is_file() else ""
    elif target:
        return f"{text} ({target})"
    if fragment != _fragment_of(text):  # otherwise the text already is the heading
        headings = {_fragment_of(each): each for each in _HEADING.findall(markdown)}
        if fragment in headings:
            places.append(f'"{headings[fragment]}"' if target else f'see "{headings[fragment]}"')
    return f"{text} ({', '.join(places)})" if places else text


def _fragment_of(heading: str) -> str:
    """Return the URL fragment that GitHub gives a heading."""
    return re.sub(r"[^\w-]", "", "-".join(heading.lower().split()))


def _format_table(table: re.Match[str]) -> str:
    rows = [[cell.strip() for cell in line.strip("|").split("|")] for line in table[0].splitlines()]
    return "".join(f"{line}\n" for line in _columns(rows))


def _columns(rows: Sequence[list[str]]) -> Iterator[str]:
    """Yield the lines of a table. Only the last column is wrapped."""
    head, _, *body = rows  # the second row is the separator
    shown = [head, *body] if head[-1] else body
    names = [[cell.replace("`", "") for cell in row[:-1]] for row in shown]
    widths = [max(map(len, column)) for column in zip(*names, strict=True)]
    indent = sum(widths) + 2 * len(widths) + 2
    if indent + max(len(row[-1]) for row in shown) > WIDTH:
        indent = min(indent, _MAX_INDENT)
    for cells, row in zip(names, shown, strict=True):
        left = "  " + "  ".join(map(str.ljust, cells, widths)).rstrip()
        if len(left) + 2 > indent or not row[-1]:
            yield left
            left = ""
        yield from textwrap.wrap(
            row[-1],
            WIDTH,
            initial_indent=left.ljust(indent),
            subsequent_indent=" " * indent,
            break_on_hyphens=False,
            break_long_words=False,
        )
