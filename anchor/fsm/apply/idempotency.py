"""Idempotency keys: a write with a key is applied once, and its result is cached for a while.

Clients generate a key per request and never release it, so there may be many, and they are kept
only in the store. A second record per key, ordered by expiry time, finds the expired ones.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, NamedTuple

from anchor.fsm.apply.context import NEVER_MS
from anchor.fsm.commands import Status
from anchor.fsm.encoding.records import FORMAT, IDEMPOTENCY_PREFIX, IDEMPOTENCY_QUEUE_PREFIX
from anchor.fsm.encoding.session_records import LAYOUTS, layout_for, rejection, replay
from anchor.fsm.errors import MalformedStateError

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.fsm.apply.context import EntryContext
    from anchor.fsm.apply.kv import StagedKv
    from anchor.fsm.apply.sessions import Execute
    from anchor.fsm.commands import ResultFields
    from anchor.fsm.encoding.session_records import CachedResult
    from anchor.fsm.store import Iterate
    from anchor.fsm.write_options import IdempotencyKey

IDEMPOTENCY_TTL_MS = 600_000
MAX_IDEMPOTENCY_KEYS = 1_000_000

_HEADER = struct.Struct(">BQ")  # format, expires_ms
_INDEX_RECORD = bytes((FORMAT,))


class IdempotencySummary(NamedTuple):
    """The in-memory summary of the stored idempotency keys."""

    key_count: int
    earliest_expiry_ms: int
    # All keys due by this time are deleted. Scans start here, to skip RocksDB tombstones.
    expired_through_ms: int = 0

    @classmethod
    def load(cls, key_count: int) -> IdempotencySummary:
        """Return the summary at start-up, given the number of stored keys."""
        return cls(key_count, 0 if key_count else NEVER_MS)


class StagedIdempotencyKeys:
    """Staged changes to the idempotency keys. ``iterate`` reads the store without them."""

    def __init__(self, known: IdempotencySummary, kv: StagedKv, iterate: Iterate) -> None:
        self.count, self.earliest_expiry_ms, self._expired_through_ms = known
        self._kv = kv
        self._iterate = iterate
        self._changes = kv.changes
        self._added: list[bytes] = []

    def summary(self) -> IdempotencySummary:
        """Return the summary that is valid once the staged changes are committed."""
        return IdempotencySummary(self.count, self.earliest_expiry_ms, self._expired_through_ms)

    def write[Request](
        self,
        write: Request,
        dedup: IdempotencyKey,
        execute: Execute[Request],
        context: EntryContext,
    ) -> ResultFields:
        """Execute the write if the key is new. Otherwise return the cached result or an error."""
        digest, fingerprint, other_digest = dedup
        clock_ms = context.clock_ms
        stored_key = IDEMPOTENCY_PREFIX + digest
        record = self._kv.record(stored_key)
        if record is not None:
            expires_ms = _decode_header(record)
            if expires_ms > clock_ms:
                return replay(fingerprint, _decode_result(record))
            self._delete(_expiry_key(expires_ms, digest), context)
        if other_digest and (cached := self._cached_result(other_digest, clock_ms)):
            cached_fingerprint, *_ = cached
            if cached_fingerprint == fingerprint:  # otherwise it belongs to another user
                return replay(fingerprint, cached)
        if self.count >= MAX_IDEMPOTENCY_KEYS:
            return rejection(Status.TOO_MANY_KEYS)
        result = execute(write, context)
        expires_ms = clock_ms + IDEMPOTENCY_TTL_MS
        record = _encode(expires_ms, (fingerprint, *result))
        expiry_key = _expiry_key(expires_ms, digest)
        self._changes[stored_key] = record
        self._changes[expiry_key] = _INDEX_RECORD
        self._added.append(expiry_key)
        self.count += 1
        self.earliest_expiry_ms = min(self.earliest_expiry_ms, expires_ms)
        context.trace.append(record)
        return result

    def _cached_result(self, digest: bytes, clock_ms: int) -> CachedResult | None:
        record = self._kv.record(IDEMPOTENCY_PREFIX + digest)
        if record is None or _decode_header(record) <= clock_ms:
            return None
        return _decode_result(record)

    def expire(self, context: EntryContext) -> None:
        """Delete the expired keys."""
        clock_ms = context.clock_ms
        if clock_ms < self.earliest_expiry_ms:
            return
        due: set[bytes] = set()
        self.earliest_expiry_ms = NEVER_MS
        for expiry_key in self._queue_keys(clock_ms):
            expires_ms = _expires_ms(expiry_key)
            if expires_ms > clock_ms:
                self.earliest_expiry_ms = min(self.earliest_expiry_ms, expires_ms)
            else:
                due.add(expiry_key)
        for expiry_key in sorted(due):
            self._delete(expiry_key, context)
        self._expired_through_ms = clock_ms

    def _queue_keys(self, clock_ms: int) -> Iterator[bytes]:
        """Yield the staged queue keys, then the stored ones up to the first that is not due."""
        yield from (key for key in self._added if self._changes[key] is not None)
        start = _expiry_key(self._expired_through_ms)
        for expiry_key, _ in self._iterate(IDEMPOTENCY_QUEUE_PREFIX, start):
            if self._changes.get(expiry_key, _INDEX_RECORD) is not None:
                yield expiry_key
                if _expires_ms(expiry_key) > clock_ms:
                    return

    def _delete(self, expiry_key: bytes, context: EntryContext) -> None:
        self._changes[expiry_key] = None
        self._changes[IDEMPOTENCY_PREFIX + _digest(expiry_key)] = None
        self.count -= 1
        context.trace.append(expiry_key)


def _expiry_key(expires_ms: int, digest: bytes = b"") -> bytes:
    return IDEMPOTENCY_QUEUE_PREFIX + expires_ms.to_bytes(8, "big") + digest


def _expires_ms(expiry_key: bytes) -> int:
    start = len(IDEMPOTENCY_QUEUE_PREFIX)
    return int.from_bytes(expiry_key[start : start + 8], "big")


def _digest(expiry_key: bytes) -> bytes:
    return expiry_key[len(IDEMPOTENCY_QUEUE_PREFIX) + 8 :]


def _encode(expires_ms: int, cached: CachedResult) -> bytes:
    """Encode a key's record in the oldest format that can represent it."""
    layout = layout_for(cached)
    return _HEADER.pack(layout.number, expires_ms) + layout.encode(cached)


def _decode_header(record: bytes) -> int:
    if len(record) < _HEADER.size or record[0] not in LAYOUTS:
        raise MalformedStateError(f"invalid idempotency key record of {len(record)} bytes")
    _, expires_ms = _HEADER.unpack_from(record)
    return int(expires_ms)


def _decode_result(record: bytes) -> CachedResult:
    cached, end = LAYOUTS[record[0]].decode(record, _HEADER.size)
    if end != len(record):
        raise MalformedStateError(f"invalid idempotency key record of {len(record)} bytes")
    return cached
