"""What keys there are, in order, as they are asked for: below a prefix, a page at a time.

With a delimiter, all keys that have the same beginning up to the first one behind the prefix are
one :class:`CommonPrefix`. It costs one look, however many they are: the rest is passed over by
seeking behind it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple, Protocol

from anchor.fsm.encoding.records import (
    KEY_PREFIX,
    ending_of,
    ends,
    header_bytes,
    unpack_header,
    value_of,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.fsm.encoding.records import Ending


class KeyRange(NamedTuple):
    """The keys that begin with ``prefix`` and come behind ``after``."""

    prefix: bytes = b""
    after: bytes = b""
    delimiter: bytes = b""


class ListedKey(NamedTuple):
    """One key, and what there is to know of it but for the value."""

    name: bytes
    mod_index: int
    version: int
    size_bytes: int
    create_revision: int
    mod_revision: int
    ending: Ending | None = None  # it stays


class CommonPrefix(NamedTuple):
    """One or more keys that begin like this."""

    name: bytes


class Ordered(Protocol):
    """The part of a ``StateStore`` that is needed here."""

    def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Give all keys that start with ``prefix``, from ``start`` on, in order, with records."""
        ...


def list_keys(store: Ordered, asked: KeyRange) -> Iterator[ListedKey | CommonPrefix]:
    """Give what comes behind ``asked.after``, in order. Each step costs a few µs."""
    prefix, after, delimiter = asked
    stored_prefix = KEY_PREFIX + prefix
    start: bytes | None = KEY_PREFIX + after + b"\0" if after else b""
    if after and (common := _common_prefix(after, prefix, delimiter)):
        start = _behind(KEY_PREFIX + common)
    while start is not None:
        begin, start = start, None
        for stored_key, record in store.iterate(stored_prefix, begin):
            key = stored_key[len(KEY_PREFIX) :]
            if common := _common_prefix(key, prefix, delimiter):
                yield CommonPrefix(common)
                start = _behind(KEY_PREFIX + common)
                break
            _, mod_index, version, create_revision, mod_revision = unpack_header(record)
            size_bytes = len(record) - header_bytes(record)
            listed = ListedKey(key, mod_index, version, size_bytes, create_revision, mod_revision)
            yield listed._replace(ending=ending_of(record)) if ends(record) else listed


def entries_below(store: Ordered, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Give all keys that begin with ``prefix`` and stay, in order, with their values.

    Whoever writes those that end somewhere else would make them immortal.
    """
    for stored_key, record in store.iterate(KEY_PREFIX + prefix):
        unpack_header(record)  # or what it holds is a guess
        if not ends(record):
            yield stored_key[len(KEY_PREFIX) :], value_of(record)


def _common_prefix(key: bytes, prefix: bytes, delimiter: bytes) -> bytes:
    """Give the beginning that stands for this key; nothing if it stands for itself."""
    if not delimiter or not key.startswith(prefix):
        return b""
    at = key.find(delimiter, len(prefix))
    return b"" if at < 0 else key[: at + len(delimiter)]


def _behind(stored_prefix: bytes) -> bytes:
    """Give the first key behind all that begin with this; they all begin with KEY_PREFIX."""
    kept = stored_prefix.rstrip(b"\xff")
    return kept[:-1] + bytes((kept[-1] + 1,))
