"""Tells pasted text from key presses, so that a paste never confirms or runs anything.

Most terminals bracket a paste with two markers once they are asked to (xterm's mode 2004). The
others send it like typed keys, so there a paste is recognized by its speed: several different
characters are waiting at once. If a slow connection makes typing look like that, the text is still
inserted, and only Enter has to be pressed again. A single line with a key such as Backspace, Esc or
Ctrl-S always counts as typed.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Self

if TYPE_CHECKING:
    from collections.abc import Sequence

ENABLE_BRACKETS, DISABLE_BRACKETS = "\x1b[?2004h", "\x1b[?2004l"
START, END = "\x1b[200~", "\x1b[201~"

_QUIET_SECONDS = 0.05
_LOST_END_SECONDS = 2.0
_EDITING_KEY = re.compile(r"[\0-\x08\x0b\x0c\x0e-\x1f\x7f]|\t\Z")


class Paste(str):
    """The key named ``paste``. It carries ``text``, and ``may_be_typed`` if that is a guess."""

    __slots__ = ("may_be_typed", "text")
    text: str
    may_be_typed: bool

    def __new__(cls, received: str) -> Self:
        self = super().__new__(cls, "paste")
        text = re.sub("\r\n?", "\n", received.replace(START, "").replace(END, ""))
        is_one_line = "\n" not in text.rstrip("\n")
        self.text = text.rstrip("\n") if is_one_line else text
        self.may_be_typed = is_one_line and START not in received
        return self


def text_of(codes: Sequence[int]) -> str:
    """Return the characters among key codes. Keys such as the arrows have negative codes."""
    return "".join(chr(code) for code in codes if code > 0)


def is_paste(codes: Sequence[int]) -> bool:
    """Return whether keys that were waiting at once are pasted. A held key is not."""
    text = text_of(codes)
    if START in text:
        return True
    has_editing_key = len(text) < len(codes) or _EDITING_KEY.search(text)
    has_several_lines = re.search(r"[\r\n][^\r\n]", text)
    return len(set(text)) > 1 and bool(has_several_lines or not has_editing_key)


def seconds_to_wait(codes: Sequence[int]) -> float:
    """Return how long a pause must last to end a paste, which may arrive in several parts."""
    text = text_of(codes)
    return _LOST_END_SECONDS if text.rfind(START) > text.rfind(END) else _QUIET_SECONDS
