"""Idempotency keys: a write with a key is applied once, and its result is cached for a while.

Clients generate a key per request and never release it, so there may be many, and they are kept
only in the store. A second record per key, ordered by expiry time, finds the expired ones.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, NamedTuple

from anchor.fsm.commands import Status
from anchor.fsm.encoding.cached_results import LAYOUTS, layout_for, refusal, replay
from anchor.fsm.encoding.records import ANSWER_PREFIX, EXPIRY_PREFIX, FORMAT
from anchor.fsm.errors import MalformedStateError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.fsm.apply.context import EntryContext
    from anchor.fsm.apply.kv import ValuesDraft
    from anchor.fsm.apply.sessions import Asked
    from anchor.fsm.commands import ByKey, ResultFields
    from anchor.fsm.encoding.cached_results import Answer

KEPT_MS = 600_000
KEYS_MAX = 1_000_000
NEVER_MS = 2**63

_HEADER = struct.Struct(">BQ")  # format, expires_ms
_MARK = bytes((FORMAT,))


class RememberedKeys(NamedTuple):
    """The in-memory summary of the stored idempotency keys."""

    number: int
    none_ends_before_ms: int
    # All keys due by this time are deleted. Scans start here, to skip RocksDB tombstones.
    ended_to_ms: int = 0

    @classmethod
    def load(cls, number: int) -> RememberedKeys:
        """Return the summary at start-up, given the number of stored keys."""
        return cls(number, 0 if number else NEVER_MS)


class KeysDraft:
    """Staged changes to the idempotency keys. ``iterate`` reads the store without them."""

    def __init__(
        self,
        known: RememberedKeys,
        values: ValuesDraft,
        iterate: Callable[[bytes, bytes], Iterator[tuple[bytes, bytes]]],
    ) -> None:
        self.count, self.none_ends_before_ms, self._ended_to_ms = known
        self._values = values
        self._iterate = iterate
        self._changes = values.changes
        self._added: list[bytes] = []

    def keep(self) -> RememberedKeys:
        """Return the summary that is valid once the staged changes are committed."""
        return RememberedKeys(self.count, self.none_ends_before_ms, self._ended_to_ms)

    def write(
        self,
        write: Asked,
        once: ByKey,
        do: Callable[[Asked, EntryContext], ResultFields],
        context: EntryContext,
    ) -> ResultFields:
        """Execute the write if the key is new. Otherwise return the cached result or an error."""
        digest, fingerprint, other_digest = once
        clock_ms = context.clock_ms
        stored_key = ANSWER_PREFIX + digest
        record = self._values.record(stored_key)
        if record is not None:
            expires_ms = _decode_header(record)
            if expires_ms > clock_ms:
                return replay(fingerprint, _decode_answer(record))
            self._forget(_expiry_key(expires_ms, digest), context)
        if other_digest and (answer := self._answer_by(other_digest, clock_ms)):
            remembered, *_ = answer
            if remembered == fingerprint:  # otherwise it belongs to another user
                return replay(fingerprint, answer)
        if self.count >= KEYS_MAX:
            return refusal(Status.TOO_MANY_KEYS)
        did = do(write, context)
        expires_ms = clock_ms + KEPT_MS
        record = _encode(expires_ms, (fingerprint, *did))
        expiry_key = _expiry_key(expires_ms, digest)
        self._changes[stored_key] = record
        self._changes[expiry_key] = _MARK
        self._added.append(expiry_key)
        self.count += 1
        self.none_ends_before_ms = min(self.none_ends_before_ms, expires_ms)
        context.trace.append(record)
        return did

    def _answer_by(self, digest: bytes, clock_ms: int) -> Answer | None:
        record = self._values.record(ANSWER_PREFIX + digest)
        if record is None or _decode_header(record) <= clock_ms:
            return None
        return _decode_answer(record)

    def expire(self, context: EntryContext) -> None:
        """Delete the expired keys."""
        clock_ms = context.clock_ms
        if clock_ms < self.none_ends_before_ms:
            return
        due: set[bytes] = set()
        self.none_ends_before_ms = NEVER_MS
        for expiry_key in self._remembered(clock_ms):
            expires_ms = _expires_ms(expiry_key)
            if expires_ms > clock_ms:
                self.none_ends_before_ms = min(self.none_ends_before_ms, expires_ms)
            else:
                due.add(expiry_key)
        for expiry_key in sorted(due):
            self._forget(expiry_key, context)
        self._ended_to_ms = clock_ms

    def _remembered(self, clock_ms: int) -> Iterator[bytes]:
        """Yield the staged queue keys, then the stored ones up to the first that is not due."""
        yield from (key for key in self._added if self._changes[key] is not None)
        for expiry_key, _ in self._iterate(EXPIRY_PREFIX, _expiry_key(self._ended_to_ms)):
            if self._changes.get(expiry_key, _MARK) is not None:
                yield expiry_key
                if _expires_ms(expiry_key) > clock_ms:
                    return

    def _forget(self, expiry_key: bytes, context: EntryContext) -> None:
        self._changes[expiry_key] = None
        self._changes[ANSWER_PREFIX + _digest(expiry_key)] = None
        self.count -= 1
        context.trace.append(expiry_key)


def _expiry_key(expires_ms: int, digest: bytes = b"") -> bytes:
    return EXPIRY_PREFIX + expires_ms.to_bytes(8, "big") + digest


def _expires_ms(expiry_key: bytes) -> int:
    start = len(EXPIRY_PREFIX)
    return int.from_bytes(expiry_key[start : start + 8], "big")


def _digest(expiry_key: bytes) -> bytes:
    return expiry_key[len(EXPIRY_PREFIX) + 8 :]


def _encode(expires_ms: int, answer: Answer) -> bytes:
    """Encode a key's record in the oldest format that can represent it."""
    layout = layout_for(answer)
    return _HEADER.pack(layout.number, expires_ms) + layout.encode(answer)


def _decode_header(record: bytes) -> int:
    if len(record) < _HEADER.size or record[0] not in LAYOUTS:
        raise MalformedStateError(f"invalid idempotency key record of {len(record)} bytes")
    _, expires_ms = _HEADER.unpack_from(record)
    return int(expires_ms)


def _decode_answer(record: bytes) -> Answer:
    answer, end = LAYOUTS[record[0]].decode(record, _HEADER.size)
    if end != len(record):
        raise MalformedStateError(f"invalid idempotency key record of {len(record)} bytes")
    return answer
