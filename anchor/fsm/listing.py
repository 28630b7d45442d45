"""Lists keys in order, by prefix and in pages.

With a delimiter, keys that are equal up to the first delimiter after the prefix collapse into one
:class:`CommonPrefix`, as in S3. That costs one seek, however many keys it covers.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple, Protocol

from anchor.fsm.encoding.records import (
    FORMAT_WITH_REVISIONS,
    HEADER_WITH_REVISIONS_BYTES,
    KEY_PREFIX,
    SESSION_PREFIX,
    Expiry,
    KeyValue,
    expires,
    expiry_of,
    header_bytes,
    unpack_header,
    value_of,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.fsm.store import StateStore
    from anchor.fsm.transaction import KeyRange

_new = tuple.__new__  # takes half the time of a NamedTuple's constructor


class ListQuery(NamedTuple):
    """Selects the keys that start with ``prefix`` and sort after ``after``.

    ``list_keys`` leaves the last three fields to its caller. ``contains`` is a text that each key
    must contain. ``within`` has the ranges to list, which authorization may narrow.
    ``with_progress`` accepts an empty page while the history is being read.
    """

    prefix: bytes = b""
    after: bytes = b""
    delimiter: bytes = b""
    with_values: bool = False
    contains: bytes = b""
    within: tuple[KeyRange, ...] | None = None
    with_progress: bool = False


class ListedKey(NamedTuple):
    """A key with its metadata."""

    name: bytes
    mod_index: int
    version: int
    size_bytes: int
    create_revision: int
    mod_revision: int
    expiry: Expiry | None = None  # None if the key is permanent
    entry: KeyValue | None = None  # only if the query asks for values


class CommonPrefix(NamedTuple):
    """A prefix that stands for one or more keys in a listing."""

    name: bytes


class IterableStore(Protocol):
    """The part of ``StateStore`` that listing needs."""

    def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield the keys with ``prefix`` from ``start`` on, in order, with their records."""


def list_keys(store: IterableStore, query: ListQuery) -> Iterator[ListedKey | CommonPrefix]:
    """Yield the matching keys and common prefixes in order. Each item costs a few µs."""
    prefix, after, delimiter, with_values, _, _, _ = query
    stored_prefix = KEY_PREFIX + prefix
    start: bytes | None = KEY_PREFIX + after + b"\0" if after else b""
    if after and (common := _common_prefix(after, prefix, delimiter)):
        start = _prefix_successor(KEY_PREFIX + common)
    while start is not None:
        begin, start = start, None
        for stored_key, record in store.iterate(stored_prefix, begin):
            key = stored_key[len(KEY_PREFIX) :]
            if delimiter and (common := _common_prefix(key, prefix, delimiter)):
                yield CommonPrefix(common)
                start = _prefix_successor(KEY_PREFIX + common)
                break
            created, modified, version, created_at, modified_at = unpack_header(record)
            if record[0] == FORMAT_WITH_REVISIONS:
                offset, expiry = HEADER_WITH_REVISIONS_BYTES, None
            else:
                offset = header_bytes(record)
                expiry = expiry_of(record) if expires(record) else None
            full = None
            if with_values:
                state = record[offset:], created, modified, version, created_at, modified_at, expiry
                full = _new(KeyValue, state)
            size_bytes = len(record) - offset
            listed = key, modified, version, size_bytes, created_at, modified_at, expiry, full
            yield _new(ListedKey, listed)


def export_entries(
    store: IterableStore, prefix: bytes, on_skip: Callable[[bytes], object] = len
) -> Iterator[tuple[bytes, bytes]]:
    """Yield the permanent keys with ``prefix`` and their values, in order, for an export.

    Expiring keys are omitted, because importing them would make them permanent. ``on_skip`` is
    called with each of their records, and may yield.
    """
    for stored_key, record in store.iterate(KEY_PREFIX + prefix):
        unpack_header(record)  # raises if the record is malformed
        if expires(record):
            on_skip(record)
        else:
            yield stored_key[len(KEY_PREFIX) :], value_of(record)


def has_session(store: StateStore, session: bytes) -> bool:
    """Return whether the session with this ID is open.

    A reader of current keys must ask this before it trusts the index of attached keys, because a
    large session's index stays as part of the history (:mod:`anchor.fsm.mvcc.revocations`).
    """
    return store.get(SESSION_PREFIX + session) is not None


def _common_prefix(key: bytes, prefix: bytes, delimiter: bytes) -> bytes:
    """Return the common prefix that a key collapses into, or ``b""`` if it is listed itself."""
    if not delimiter or not key.startswith(prefix):
        return b""
    at = key.find(delimiter, len(prefix))
    return b"" if at < 0 else key[: at + len(delimiter)]


def _prefix_successor(stored_prefix: bytes) -> bytes:
    """Return the first stored key after all that start with ``stored_prefix``."""
    kept = stored_prefix.rstrip(b"\xff")
    return kept[:-1] + bytes((kept[-1] + 1,))
