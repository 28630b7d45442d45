"""Checks the depth and the number of values of JSON text before it is parsed.

A parsed ``{}`` takes 30 times the memory of its text, and the parser recurses for each level.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

_WINDOW_BYTES = 16 << 10
_NOT_STRUCTURAL = bytes(set(range(256)) - set(b"{}[],"))
_COMMA, _OPENING = ord(","), b"{["


class JsonLimitError(ValueError):
    """The text exceeds a limit. The message names it, and is a predicate without its subject."""


def check_json_limits(
    text: bytes, max_depth: int, max_values: int, maybe_yield: Callable[[], object]
) -> None:
    """Raise JsonLimitError if a top-level value is nested too deep or contains too many values.

    Malformed text may pass: the parser rejects it. A long check calls ``maybe_yield`` often.
    """
    if len(text) <= _WINDOW_BYTES:
        containers = text.count(b"{") + text.count(b"[")
        if containers <= max_depth and containers + text.count(b",") <= max_values:
            return
    depth = values = in_string = 0
    carried = b""
    for start in range(0, len(text), _WINDOW_BYTES):
        window = carried + text[start : start + _WINDOW_BYTES]
        if b"\\" in window:  # Afterwards, every quote starts or ends a string.
            window = window.replace(b"\\\\", b"").replace(b'\\"', b"")
        carried = b"\\" if window.endswith(b"\\") else b""
        parts = window.split(b'"') if b'"' in window else [window]
        for character in b"".join(parts[in_string::2]).translate(None, _NOT_STRUCTURAL):
            if character == _COMMA:
                values += 1
            elif character in _OPENING:
                values = values + 1 if depth else 1
                depth += 1
            else:
                depth = max(0, depth - 1)
            if depth > max_depth:
                raise JsonLimitError(f"is nested too deep: the limit is {max_depth} levels")
            if values > max_values:
                raise JsonLimitError(f"has too many JSON values: the limit is {max_values}")
        in_string = (in_string + len(parts) - 1) % 2
        maybe_yield()
