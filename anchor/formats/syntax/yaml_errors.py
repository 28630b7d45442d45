"""Explains PyYAML's errors, which do not name the invisible character that caused them."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import yaml

NO_BREAK_SPACE = "found a no-break space (U+00A0); replace it with a normal space"
_TAB = "found a tab, which YAML does not allow here; replace it with spaces"
_LINE_BREAK = re.compile("\r\n|[\r\n\x85\u2028\u2029]")  # as PyYAML counts them
_CONTENT = re.compile(" *[^ #]")
# In the indentation, or after the dash of an item or the colon of a name.
_MISPLACED_SPACE = re.compile(r"""[ -]*+(?:(?:"[^"]*+"|'[^']*+'|[^#:"']++):)??\xa0""")


def explain(error: yaml.MarkedYAMLError, text: str) -> tuple[int, int, str]:
    """Return the line and the column, both from 1, and the cause of an error in ``text``."""
    mark, context = error.problem_mark, error.context_mark
    line, column = (mark.line, mark.column) if mark else (0, 0)
    lines = _LINE_BREAK.split(text)
    if line >= len(lines):  # The parser adds a final line break.
        line, column = len(lines) - 1, len(lines[-1])
    if cause := {"\t": _TAB, "\xa0": NO_BREAK_SPACE}.get(lines[line][column : column + 1]):
        return line + 1, column + 1, cause
    # A no-break space is text to the parser, which may fail only on the next line with content.
    earlier = (each for each in reversed(range(line)) if _CONTENT.match(lines[each]))
    for suspect in (next(earlier, line), line):
        if match := _MISPLACED_SPACE.match(lines[suspect]):
            return suspect + 1, match.end(), NO_BREAK_SPACE
    start = f" that starts on line {context.line + 1}" if context and context.line < line else ""
    # Without libyaml, the parser quotes a tag handle, which may be a password that starts with !.
    problem = re.sub("(?<=tag handle) .*", "", error.problem or "")
    return line + 1, column + 1, f"{problem} {error.context or ''}".strip() + start
