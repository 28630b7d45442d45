"""Checks and converts the caller's arguments, before anything is sent."""

from __future__ import annotations

import numbers
import operator
from typing import SupportsIndex

from anchor.client.core.log_index import LogIndex

_CONVERSIONS = (
    ((dict, list, tuple, bool), "json.dumps()"),
    (numbers.Number, "str()"),
)


def to_bytes(value: object, name: str) -> bytes:
    """Return a key, prefix or value as bytes. Raises TypeError, which calls it ``name``."""
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)  # a copy of a mutable buffer, so that a retry sends the same bytes
    hint = next((f"; convert it with {to}" for of, to in _CONVERSIONS if isinstance(value, of)), "")
    raise wrong_type(value, name, "str, bytes, bytearray or memoryview", hint)


def to_revision(value: object, name: str) -> int:
    """Return a revision, or the revision of a LogIndex. Raises TypeError or ValueError."""
    if isinstance(value, LogIndex):
        if not value.revision:
            raise ValueError(
                f"{name} is the log index {value}, whose revision is unknown; "
                "pass a revision, such as client.entry(key).mod_revision"
            )
        return value.revision
    if isinstance(value, str) and value.isascii() and value.isdecimal():
        return int(value)  # earlier releases accepted a revision that was saved as text
    return to_int(value, name)


def to_int(value: object, name: str) -> int:
    """Return a plain ``int``. Raises TypeError."""
    if isinstance(value, bool) or not isinstance(value, SupportsIndex):
        raise wrong_type(value, name, "an int")
    return int(operator.index(value))


def check_seconds(value: object, name: str) -> None:
    """Raise TypeError unless a duration is a number."""
    if isinstance(value, (bool, complex)) or not isinstance(value, (float, int, numbers.Number)):
        hint = "; call its total_seconds()" if hasattr(value, "total_seconds") else ""
        raise wrong_type(value, name, "a number of seconds (int or float)", hint)


def wrong_type(value: object, name: str, accepted: str, hint: str = "") -> TypeError:
    """Return the error for an argument. It omits the value, which may be large or secret."""
    actual = "None" if value is None else type(value).__name__
    return TypeError(f"{name} must be {accepted}, not {actual}{hint}")
