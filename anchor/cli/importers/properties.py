"""Converts a Java ``.properties`` file to JSON lines, as ``java.util.Properties.load`` reads it."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from anchor.cli.importers.text import ImportFormatError, json_line

if TYPE_CHECKING:
    from collections.abc import Iterator

_BLANKS = " \t\f"
_ENTRY = re.compile(r"((?:[^\\:= \t\f]|\\.)*)[ \t\f]*[:=]?[ \t\f]*(.*)", re.DOTALL)
_ESCAPE = re.compile(r"\\(u[0-9A-Fa-f]{4}|.)", re.DOTALL)
_CONTROLS = {"t": "\t", "n": "\n", "f": "\f", "r": "\r"}


def convert_properties(text: str) -> Iterator[bytes]:
    """Yield one JSON line for each line of the file. Raises ImportFormatError."""
    lines = enumerate(re.split(r"\r\n|\r|\n", re.sub(r"(\r\n|\r|\n)\Z", "", text)), 1)
    for number, first in lines:
        parts = [first.lstrip(_BLANKS)]
        if parts[0][:1] in {"", "#", "!"}:
            yield b"\n"
            continue
        while (len(parts[-1]) - len(parts[-1].rstrip("\\"))) % 2:
            parts[-1] = parts[-1][:-1]
            parts.append(next(lines, (0, ""))[1].lstrip(_BLANKS))
        entry = _ENTRY.match("".join(parts))
        assert entry is not None  # noqa: S101 - the pattern matches every text
        try:
            line = json_line({"key": _unescape(entry[1]), "value": _unescape(entry[2])})
        except ValueError:
            raise ImportFormatError(
                f"line {number} of this properties file: \\u needs four hexadecimal digits that "
                "form a character; write a backslash as \\\\"
            ) from None
        yield line + b"\n" * (len(parts) - 1)


def _unescape(text: str) -> str:
    """Raise ValueError for a malformed ``\\u``, or half of a surrogate pair."""  # noqa: D301

    def replace(match: re.Match[str]) -> str:
        escaped = match[1]
        return chr(int(escaped[1:], 16)) if escaped[0] == "u" else _CONTROLS.get(escaped, escaped)

    return _ESCAPE.sub(replace, text).encode("utf-16", "surrogatepass").decode("utf-16")
