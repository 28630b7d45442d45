"""Reads and counts key ranges at one revision, for the response to a range request."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING

from anchor.fsm import iterate_with_overlay, key_range_of
from anchor.fsm.reads import MAX_RANGE_KEYS
from anchor.security.permissions import is_single_key
from anchor.settings import MAX_KEY_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from anchor.etcd.responses.key_values import Record
    from anchor.fsm import KeyRange
    from anchor.node.reads.caches import ReadCaches
    from anchor.node.reads.context import ReadContext
    from anchor.node.reads.scanner import Cursor
    from anchor.node.store import Store

type Undone = dict[bytes, bytes | None]
"""The records that some changes replaced, by key. None means that a change created the key."""

_MAX_LOOKUPS = 250


class RevisionAdvancedError(Exception):
    """The source has moved to a newer revision, so what was read from it must be read again."""


class RangeSource:
    """The keys at ``revision``. All methods may wait for a scan slot, and raise a NodeError.

    While ``may_advance`` is set, a source that has waited moves to the revision of its snapshot,
    which is cheaper to read than the history. That happens at most once.

    While ``keys_only`` is set, a record may end anywhere after its header.
    """

    __slots__ = ("_store", "context", "keys_only", "may_advance", "revision")

    def __init__(self, store: Store, revision: int, context: ReadContext) -> None:
        self._store = store
        self.revision = revision
        self.context = context
        self.may_advance = self.keys_only = False

    def read(self, key_range: KeyRange, limit: int = 0) -> Iterable[Record]:
        """Return the records of a range, at most ``limit`` unless that is 0; a list if few."""
        records = self._scan(key_range).read(limit, keys_only=self.keys_only)
        self._advance()
        return records

    def look_up(
        self, key_range: KeyRange, keys: list[bytes], max_bytes: int
    ) -> dict[bytes, bytes | None] | None:
        """Read some keys of a range that the caches can serve: see ``Cursor.look_up``."""
        return self._scan(key_range).look_up(keys, max_bytes)

    def pin(self, key_range: KeyRange) -> None:
        """Give the context a snapshot, so that the revision stays readable while it yields."""
        self._scan(key_range).pin()
        self._advance()

    def caches(self, key_range: KeyRange) -> ReadCaches | None:
        """Return the node's caches, or None if they cannot serve this range."""
        return self._scan(key_range).caches if _suits_index(key_range) else None

    def count(self, key_range: KeyRange) -> int:
        """Return the number of keys in a range."""
        count = self.indexed_count(key_range) if _suits_index(key_range) else None
        return sum(1 for _ in self.read(key_range)) if count is None else count

    def indexed_count(self, key_range: KeyRange) -> int | None:
        """Count a range that suits the index, or return None if that needs a scan."""
        count = self._scan(key_range).count()
        self._advance()
        return count

    def start_of_last(self, key_range: KeyRange, keys: int) -> bytes:
        """Estimate where the last ``keys`` keys of a range begin."""
        if not _suits_index(key_range):
            return key_range[0]
        start = self._scan(key_range).start_of_last(keys)
        self._advance()
        return start

    def _scan(self, key_range: KeyRange) -> Cursor:
        return self._store.reads.scan(key_range, self.revision, self.context)

    def _advance(self) -> None:
        snapshot = self.context.snapshot
        if self.may_advance and snapshot is not None and snapshot.revision != self.revision:
            self.revision = snapshot.revision
            raise RevisionAdvancedError


class RevertedSource(RangeSource):
    """The keys in the middle of a transaction: at its revision, but without its later changes."""

    __slots__ = ("_undone",)

    def __init__(
        self, store: Store, revision: int, context: ReadContext, undone: Callable[[], Undone]
    ) -> None:
        super().__init__(store, revision, context)
        self._undone = undone

    def read(self, key_range: KeyRange, limit: int = 0) -> Iterable[Record]:
        """Return the records of a range, at most ``limit`` unless that is 0; a list if few."""
        spare = len(self._undone_within(key_range)) if limit else 0
        records = super().read(key_range, limit + spare)
        within = self._undone_within(key_range)  # It must not be held while ``read`` waits.
        if not within:
            return records
        merged = iterate_with_overlay(lambda _prefix, _start: iter(records), within, b"", b"")
        reverted = islice(merged, limit or None)
        is_short = isinstance(records, list) and len(within) <= MAX_RANGE_KEYS
        return list(reverted) if is_short else reverted

    def caches(self, key_range: KeyRange) -> ReadCaches | None:
        """Return the node's caches, unless the transaction changes the range later."""
        return None if self._undone_within(key_range) else super().caches(key_range)

    def indexed_count(self, key_range: KeyRange) -> int | None:
        """Return the count at the revision, corrected by the later changes."""
        count = super().indexed_count(key_range)
        existed = {key: each is not None for key, each in self._undone_within(key_range).items()}
        if count is None or len(existed) > _MAX_LOOKUPS:
            return None
        for key, did_exist in existed.items():
            count += did_exist - len(list(super().read(key_range_of(key, b""))))
        return count

    def _undone_within(self, key_range: KeyRange) -> Undone:
        undone, (start, end) = self._undone(), key_range
        if is_single_key(key_range):
            return {start: undone[start]} if start in undone else {}
        return {
            key: before
            for key, before in undone.items()
            if key >= start and (end is None or key < end)
        }


def _suits_index(key_range: KeyRange) -> bool:
    """Whether a range may have several keys, and ends that are short enough to keep in memory."""
    start, end = key_range
    may_have_several = end is None or (start < end and not is_single_key(key_range))
    return may_have_several and max(len(start), len(end or b"")) <= MAX_KEY_BYTES + 1
