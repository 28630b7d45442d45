"""Reads and writes a Java ``.properties`` file, as ``java.util.Properties`` does."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, NamedTuple

from anchor.formats.patterns import repeated
from anchor.formats.profiles import CONDITION, Document, choose, override
from anchor.formats.text import ImportFormatError

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.formats.keys import Keys

_BLANKS = " \t\f"
_NAME = repeated(r"[^\\:= \t\f]+|\\.")
_ENTRY = re.compile(rf"({_NAME})[ \t\f]*[:=]?[ \t\f]*(.*)", re.DOTALL)
_ESCAPE = re.compile(r"\\(u[0-9A-Fa-f]{4}|.)", re.DOTALL)
_CONTROLS = {"t": "\t", "n": "\n", "f": "\f", "r": "\r"}
_CONTROL_ESCAPES = {"\t": r"\t", "\n": r"\n", "\f": r"\f", "\r": r"\r"}
_SEPARATOR = re.compile(r"[#!]---[ \t\f]*")  # of Spring's documents


class _Entry(NamedTuple):
    line: int
    key: str
    value: str


def read_properties(text: str, wanted: str = "") -> Iterator[tuple[str, str] | None]:
    """Yield the name and value that start on each line, or None. Raises ImportFormatError.

    ``wanted`` chooses among Spring's documents. Without profiles, Spring reads them all, like Java.
    """
    lines = re.split(r"\r\n|\r|\n", re.sub(r"(\r\n|\r|\n)\Z", "", text))
    parts = _split_documents(lines)
    documents = [Document(part[0].line if part else 1, _profiles(part)) for part in parts]
    entries = [entry for part in parts for entry in part]
    if wanted or any(document.profiles for document in documents):
        chosen = choose(documents, wanted)
        source = override({each.key: index for each in parts[index]} for index in chosen)
        entries = [each for at in chosen for each in parts[at] if source.get(each.key) == at]
    by_line = {entry.line: (entry.key, entry.value) for entry in entries}
    yield from map(by_line.get, range(1, len(lines) + 1))


def has_profiles(text: str) -> bool:
    """Return whether a file of unknown format has Spring's separator and assigns a profile."""
    has_separator = re.search(rf"^{_SEPARATOR.pattern}\r?$", text, re.MULTILINE)
    return bool(has_separator and re.search(rf"^{CONDITION.pattern} *=", text, re.MULTILINE))


def _profiles(entries: list[_Entry]) -> list[str]:
    return [entry.value for entry in entries if CONDITION.fullmatch(entry.key)]


def _split_documents(lines: list[str]) -> list[list[_Entry]]:
    """Split at ``#---``. Next to a comment it is a decoration, unless a profile follows it."""
    sections: list[tuple[bool, list[_Entry]]] = [(False, [])]
    for each in _read(lines):
        if isinstance(each, _Entry):
            sections[-1][1].append(each)
        else:
            neighbors = lines[max(0, each - 2) : each - 1] + lines[each : each + 1]
            is_decoration = any(line.startswith(lines[each - 1][0]) for line in neighbors)
            if not sections[-1][1]:
                is_decoration &= sections.pop()[0]
            sections.append((is_decoration, []))
    documents: list[list[_Entry]] = []
    for is_decoration, entries in sections:
        if documents and (not entries or (is_decoration and not _profiles(entries))):
            documents[-1] += entries
        else:
            documents.append(entries)
    return documents


def _read(physical: list[str]) -> Iterator[_Entry | int]:
    """Yield the entries, and the line number of each separator."""
    lines = enumerate(physical, 1)
    for number, first in lines:
        parts = [first.lstrip(_BLANKS)]
        if parts[0][:1] in {"", "#", "!"}:
            if _SEPARATOR.fullmatch(first):
                yield number
            continue
        while (len(parts[-1]) - len(parts[-1].rstrip("\\"))) % 2:
            parts[-1] = parts[-1][:-1]
            parts.append(next(lines, (0, ""))[1].lstrip(_BLANKS))
        entry = _ENTRY.match("".join(parts))
        assert entry is not None  # noqa: S101 - the pattern matches every text
        try:
            yield _Entry(number, _unescape(entry[1]), _unescape(entry[2]))
        except ValueError:
            raise ImportFormatError(
                f"line {number} of this properties file: \\u needs four hexadecimal digits that "
                "form a character; write a backslash as \\\\"
            ) from None


def _unescape(text: str) -> str:
    """Raise ValueError for a malformed ``\\u``, or half of a surrogate pair."""  # noqa: D301

    def replace(match: re.Match[str]) -> str:
        escaped = match[1]
        return chr(int(escaped[1:], 16)) if escaped[0] == "u" else _CONTROLS.get(escaped, escaped)

    return _ESCAPE.sub(replace, text).encode("utf-16", "surrogatepass").decode("utf-16")


def write_properties(keys: Keys) -> list[str]:
    """Return the lines of a file. Raises RenderError."""
    return [_property(keys.name_of(name), keys.text_of(name)) for name in keys.keys]


def _property(name: str, value: str) -> str:
    """Return a line in ASCII, which Java reads alike as ISO 8859-1 and as UTF-8."""

    def escape(match: re.Match[str]) -> str:
        if " " <= match[0] <= "~":
            return f"\\{match[0]}"
        units = match[0].encode("utf-16-be").hex(" ", 2).split()
        return _CONTROL_ESCAPES.get(match[0]) or "".join(f"\\u{unit}" for unit in units)

    name = re.sub(r"[^!-~]|[\\:=#!]", escape, name)
    return name + "=" + re.sub(r"[^ -~]|\\|^ ", escape, value)
