"""A key with all that is known of it, and keys as they are listed: what JSON says of them."""

from __future__ import annotations

import base64
from dataclasses import field
from typing import TYPE_CHECKING, Any
from urllib.parse import quote_from_bytes

from anchor.client.core.responses import NONSENSE, json_object, not_anchor, revision_of
from anchor.frozen import frozen

if TYPE_CHECKING:
    from anchor.client.connections import Answer


def _later() -> int:
    """Make a field that is newer than programs which compare entries to some of their own."""
    return field(default=0, compare=False)


@frozen
class Entry:
    """A key, its value, and when it came to it.

    ``create_index`` and ``mod_index`` are the indexes in the log of the write that made the key
    and of the last one; ``version`` counts the writes since it was made, itself included. The
    revisions are of the same two writes, or 0 if the cluster does not count them yet.
    """

    key: bytes
    value: bytes
    create_index: int
    mod_index: int
    version: int
    create_revision: int = _later()
    mod_revision: int = _later()


@frozen
class Change:
    """A change of a key: ``entry`` is what it became, None if it was deleted.

    ``previous`` is what it was, if that was asked for. ``more``: the next change was made together
    with this one, in a transaction. ``expired``: nobody deleted it, its time was up.
    """

    revision: int
    key: bytes
    entry: Entry | None
    previous: Entry | None = None
    more: bool = False
    expired: bool = False

    @property
    def value(self) -> bytes | None:
        """What the key has now; None if it was deleted."""
        return None if self.entry is None else self.entry.value


@frozen
class ListedKey:
    """A key without its value, or if ``is_prefix`` the beginning of keys that are listed as one.

    ``seconds_left``: in about so many seconds it ends, if nobody does anything; None: it stays.
    ``session``: the number of the session that it ends with, the first half of its id.
    """

    key: bytes
    is_prefix: bool = False
    mod_index: int = 0
    version: int = 0
    size_bytes: int = 0
    create_revision: int = _later()
    mod_revision: int = _later()
    seconds_left: float | None = field(default=None, compare=False)  # it is another each time
    session: str | None = field(default=None, compare=False)


@frozen
class KeyPage:
    """Keys in order, all as of one moment. More of them come after ``next``, unless it is None.

    ``revision`` is that moment, 0 if the cluster does not count them yet: the next page can be of
    the same, and a watch go on from there.
    """

    entries: tuple[ListedKey, ...]
    next: bytes | None
    revision: int = _later()


def path_of(key: str | bytes) -> str:
    """Write where a key is."""
    raw = key.encode() if isinstance(key, str) else key
    if not raw:
        raise ValueError("a key has at least one byte")
    return "/kv/" + quote_from_bytes(raw, safe="/")


def page_of(answer: Answer) -> KeyPage:
    """Read a listing; raises Refused ``not_anchor``."""
    read = json_object(answer)
    try:
        following = read["next"]
        return KeyPage(
            tuple(map(_listed, read["entries"])),
            None if following is None else bytes_of(following, read["next_encoding"]),
            revision_of(answer),
        )
    except NONSENSE:
        raise not_anchor(answer) from None


def _listed(entry: dict[str, Any]) -> ListedKey:
    if "prefix" in entry:
        return ListedKey(bytes_of(entry["prefix"], entry["key_encoding"]), is_prefix=True)
    return ListedKey(
        bytes_of(entry["key"], entry["key_encoding"]),
        mod_index=int(entry["mod_index"]),
        version=int(entry["version"]),
        size_bytes=int(entry["size_bytes"]),
        create_revision=int(entry.get("create_revision", 0)),
        mod_revision=int(entry.get("mod_revision", 0)),
        seconds_left=seconds_left_in(entry),
        session=(entry.get("ends") or {}).get("session"),
    )


def seconds_left_in(told: dict[str, Any]) -> float | None:
    """Read when a key ends; raises TypeError, ValueError."""
    ends = told.get("ends") or {}
    return float(ends["seconds_left"]) if "seconds_left" in ends else None


def entry_of(answer: Answer) -> Entry:
    """Read an entry from an answer; raises Refused ``not_anchor``."""
    read = json_object(answer)
    try:
        return entry_in(read, bytes_of(read["key"], read["key_encoding"]))
    except NONSENSE:
        raise not_anchor(answer) from None


def entry_in(told: dict[str, Any], key: bytes) -> Entry:
    """Read what is told of a key; raises KeyError, TypeError, ValueError."""
    return Entry(
        key,
        bytes_of(told["value"], told.get("encoding", "utf-8")),
        int(told["create_index"]),
        int(told["mod_index"]),
        int(told["version"]),
        int(told.get("create_revision", 0)),
        int(told.get("mod_revision", 0)),
    )


def change_of(told: dict[str, Any]) -> Change:
    """Read a line of a watch; raises KeyError, TypeError, ValueError."""
    key = bytes_of(told["key"], told.get("key_encoding", "utf-8"))
    previous = told.get("previous")
    return Change(
        int(told["revision"]),
        key,
        entry_in(told, key) if told["type"] == "put" else None,
        None if previous is None else entry_in(previous, key),
        told.get("more") is True,
        told["type"] == "expire",
    )


def bytes_of(text: Any, encoding: Any) -> bytes:  # noqa: ANN401 - as JSON has it
    """Read a key or a value; raises ValueError."""
    if not isinstance(text, str) or encoding not in {"utf-8", "base64"}:
        raise ValueError(encoding)
    return text.encode() if encoding == "utf-8" else base64.b64decode(text, validate=True)
