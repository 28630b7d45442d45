"""Lines of styled text, and the keys in the documents that they show."""

from __future__ import annotations

import base64
import enum
from typing import TYPE_CHECKING, Any

from anchor.conventions.text import is_encrypted, printable

if TYPE_CHECKING:
    from collections.abc import Mapping


class Style(enum.Enum):
    """The parameters of ECMA-48's "select graphic rendition"."""

    PLAIN = ""
    HEADING = "1"
    FAINT = "2"
    REMOVED = "31"
    ADDED = "32"
    REVISION = "33"
    POSITION = "36"
    REMOVED_PART = "31;7"
    ADDED_PART = "32;7"


Line = list[tuple[str, Style]]


class ItemLine(Line):
    """A line that shows one item of a document. The dashboard lets the user select it."""

    def __init__(self, parts: Line, item: Mapping[str, Any]) -> None:
        super().__init__(parts)
        self.item = item


def show_key(key: bytes) -> str:
    """Return a key as text that stays on one line."""
    return printable(key.decode(errors="surrogateescape"))


def bytes_of(fields: Mapping[str, Any], name: str = "key") -> bytes:
    """Return a key or prefix, which is in base64 if the field ``NAME_encoding`` says so."""
    text: str = fields[name]
    return base64.b64decode(text) if fields.get(f"{name}_encoding") == "base64" else text.encode()


def encryption_labels(old: bytes | None, new: bytes | None) -> tuple[str, str] | None:
    """Return what to show in place of the values of a change, or None if neither is encrypted.

    A plain value beside an encrypted one is hidden, because it is probably the same secret. The
    label of a key that does not exist is empty.
    """
    before, after = (
        "" if each is None else "(encrypted)" if is_encrypted(each) else "(not encrypted)"
        for each in (old, new)
    )
    if "(encrypted)" not in {before, after}:
        return None
    return before, "(encrypted, changed)" if before == after and old != new else after
