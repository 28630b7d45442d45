"""The result types for keys, listings and changes, and their JSON parsers."""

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
    """Return a field that ``==`` ignores, because it was added after the first release."""
    return field(default=0, compare=False)


@frozen
class Entry:
    """A key with its value and metadata.

    ``create_index`` and ``mod_index`` are the log indexes of the key's first and latest write, and
    ``version`` counts its writes. The revisions belong to the same two writes; they are 0 if the
    cluster does not support revisions yet.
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
    """A change to a key. ``entry`` is the new state, or None if the key was deleted.

    ``previous`` is the prior state, if the watch requested it. ``more`` means that the next change
    belongs to the same transaction. ``expired`` means that the key was deleted by its TTL or
    session.
    """

    revision: int
    key: bytes
    entry: Entry | None
    previous: Entry | None = None
    more: bool = False
    expired: bool = False

    @property
    def value(self) -> bytes | None:
        """The new value, or None if the key was deleted."""
        return None if self.entry is None else self.entry.value


@frozen
class ListedKey:
    """A key in a listing, without its value; or a group of keys if ``is_prefix``.

    ``seconds_left`` is the approximate time until the key expires unless it is renewed, or None.
    ``session`` is the number of the session that it is attached to: the first half of the session
    ID.
    """

    key: bytes
    is_prefix: bool = False
    mod_index: int = 0
    version: int = 0
    size_bytes: int = 0
    create_revision: int = _later()
    mod_revision: int = _later()
    seconds_left: float | None = field(default=None, compare=False)  # changes with every read
    session: str | None = field(default=None, compare=False)


@frozen
class KeyPage:
    """One page of sorted keys from a consistent snapshot. ``next`` is None on the last page.

    ``revision`` is the snapshot's revision, or 0 if the cluster does not support revisions yet. Use
    it to read further pages at the same revision, or to start a watch.
    """

    entries: tuple[ListedKey, ...]
    next: bytes | None
    revision: int = _later()


def path_of(key: str | bytes) -> str:
    """Return the URL path of a key."""
    raw = key.encode() if isinstance(key, str) else key
    if not raw:
        raise ValueError("a key must have at least one byte")
    return "/kv/" + quote_from_bytes(raw, safe="/")


def page_of(answer: Answer) -> KeyPage:
    """Parse a listing response. Raises Refused (``not_anchor``)."""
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
    """Return the seconds until a key expires, or None. Raises TypeError or ValueError."""
    ends = told.get("ends") or {}
    return float(ends["seconds_left"]) if "seconds_left" in ends else None


def entry_of(answer: Answer) -> Entry:
    """Parse a response with one entry. Raises Refused (``not_anchor``)."""
    read = json_object(answer)
    try:
        return entry_in(read, bytes_of(read["key"], read["key_encoding"]))
    except NONSENSE:
        raise not_anchor(answer) from None


def entry_in(told: dict[str, Any], key: bytes) -> Entry:
    """Parse the JSON fields of an entry. Raises KeyError, TypeError or ValueError."""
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
    """Parse a line of a watch. Raises KeyError, TypeError or ValueError."""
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


def bytes_of(text: Any, encoding: Any) -> bytes:  # noqa: ANN401 - any JSON value
    """Decode a key or value from JSON. Raises ValueError."""
    if not isinstance(text, str) or encoding not in {"utf-8", "base64"}:
        raise ValueError(encoding)
    return text.encode() if encoding == "utf-8" else base64.b64decode(text, validate=True)
