"""Who made a change, when, and why.

An API encodes the caller of each write as a *tag* (:func:`encode_author`). A batch carries the tags
of its commands in one field (:func:`encode_authors`), which the state machine copies into the
history without decoding it. Only a reader of the history turns it into a :class:`Stamp`.

A tag is the lengths of the author and the message (2 bytes each), followed by both in UTF-8. If all
commands of a batch have the same tag, the field is that tag. Otherwise it is ``ffff``, the number
of distinct tags (4 bytes), those tags, and for each command the position of its tag: 1 byte if
there are at most 256 tags, otherwise 4.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, NamedTuple

from anchor.fsm.errors import MalformedPayloadError

if TYPE_CHECKING:
    from collections.abc import Sequence

MAX_MESSAGE_BYTES = 1024
MAX_AUTHOR_BYTES = 1024

_TAG_HEAD = struct.Struct(">HH")
_TABLE_HEAD = struct.Struct(">2sI")
_TABLE_MARK = b"\xff\xff"
_NO_AUTHOR = _TAG_HEAD.pack(0, 0)
_MAX_SHORT_TABLE = 256


class Stamp(NamedTuple):
    """The Unix time, author and message of a revision. Those before protocol 5 have none."""

    time_ms: int | None = None
    author: str | None = None
    message: str = ""


def encode_author(author: str, message: str = "") -> bytes:
    """Return the tag for a caller's writes. An overlong author is truncated.

    Raises ValueError if the message is too long or cannot be encoded in UTF-8.
    """
    name, text = author.encode(errors="replace")[:MAX_AUTHOR_BYTES], message.encode()
    if len(text) > MAX_MESSAGE_BYTES:
        raise ValueError(
            f"the message has {len(text)} bytes; shorten it to at most {MAX_MESSAGE_BYTES}"
        )
    return _TAG_HEAD.pack(len(name), len(text)) + name + text


def decode_author(tag: bytes) -> tuple[str | None, str]:
    """Return the author and the message of a tag. The empty tag has neither."""
    end = _TAG_HEAD.size + int.from_bytes(tag[:2], "big")
    author, message = tag[_TAG_HEAD.size : end], tag[end:]
    return author.decode(errors="replace") or None, message.decode(errors="replace")


def encode_authors(tags: Sequence[bytes]) -> bytes:
    """Combine the tags of a batch's commands. One tag alone stands for all commands."""
    if not tags or tags.count(tags[0]) == len(tags):
        return tags[0] if tags else b""
    table = {tag: position for position, tag in enumerate(dict.fromkeys(tags))}
    positions = map(table.__getitem__, tags)
    is_short = len(table) <= _MAX_SHORT_TABLE
    encoded = bytes(positions) if is_short else struct.pack(f">{len(tags)}I", *positions)
    head = _TABLE_HEAD.pack(_TABLE_MARK, len(table))
    return b"".join((head, *[tag or _NO_AUTHOR for tag in table], encoded))


def has_several_authors(authors: bytes) -> bool:
    """Return whether the output of ``encode_authors`` distinguishes between commands."""
    return authors.startswith(_TABLE_MARK)


def decode_authors(authors: bytes) -> tuple[list[bytes], Sequence[int]]:
    """Return the distinct tags, and each command's position among them if there are several.

    Raises MalformedPayloadError.
    """
    if not has_several_authors(authors):
        if authors and _end_of_tag(authors, 0) != len(authors):
            raise MalformedPayloadError("the author of a batch has trailing bytes")
        return [authors], ()
    tags: list[bytes] = []
    start = _TABLE_HEAD.size
    for _ in range(int.from_bytes(authors[len(_TABLE_MARK) : start], "big")):
        end = _end_of_tag(authors, start)
        tags.append(authors[start:end])
        start = end
    positions: Sequence[int] = authors[start:]
    if len(tags) > _MAX_SHORT_TABLE:
        count, remainder = divmod(len(positions), 4)
        positions = () if remainder else struct.unpack_from(f">{count}I", authors, start)
    if not positions or max(positions) >= len(tags):
        raise MalformedPayloadError("the commands of a batch do not match its table of authors")
    return tags, positions


def _end_of_tag(authors: bytes, start: int) -> int:
    if start + _TAG_HEAD.size <= len(authors):
        author_bytes, message_bytes = _TAG_HEAD.unpack_from(authors, start)
        end: int = start + _TAG_HEAD.size + author_bytes + message_bytes
        is_short = author_bytes <= MAX_AUTHOR_BYTES and message_bytes <= MAX_MESSAGE_BYTES
        if is_short and end <= len(authors):
            return end
    raise MalformedPayloadError("an author of a batch is truncated or too long")
