"""Executes puts and deletes, and assigns revisions to their changes.

The keys of revoked sessions are purged in small steps: see :mod:`anchor.fsm.mvcc.revocations`.
"""

from __future__ import annotations

from itertools import takewhile
from typing import TYPE_CHECKING, NamedTuple

from anchor.fsm.apply.expiry_index import ExpiryIndex, compute_expiry
from anchor.fsm.bodies import body_key, body_keys, is_large, old_body_key, with_value
from anchor.fsm.commands import EXISTED, RESULT_REVISION, Status
from anchor.fsm.encoding.records import (
    ATTACHED_PREFIX,
    FORMAT,
    FORMAT_WITH_REVISIONS,
    FORMAT_WITH_TTL,
    KEY_PREFIX,
    REVOCATION_PREFIX,
    VALUE_HEADER_BYTES,
    Stub,
    as_expired,
    expires,
    header_bytes,
    pack_header_with_revisions,
    pack_header_with_ttl,
    pack_value_header,
    permanent_header,
    session_of,
    unpack_header,
    unpack_header_with_ttl,
    with_expiry,
)
from anchor.fsm.mvcc.records import tombstone_key
from anchor.fsm.mvcc.revocations import SkipLimit, attached_keys, purged_key, without_revoked
from anchor.fsm.store import ITEM_KEY, ChangesWithGaps
from anchor.fsm.write_buffer import iterate_with_overlay

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from anchor.fsm.apply.context import EntryContext
    from anchor.fsm.apply.expiry_index import TtlQueueHead
    from anchor.fsm.apply.sessions import Sessions
    from anchor.fsm.commands import ResultFields, WriteFields
    from anchor.fsm.encoding.records import Expiry
    from anchor.fsm.mvcc.records import Change
    from anchor.fsm.mvcc.revocations import ReadableStore, Revocation, Revocations
    from anchor.fsm.store import Items
    from anchor.fsm.write_buffer import WriteBuffer
    from anchor.fsm.write_options import Condition, Lifetime

_FAILED = Status.CONDITION_FAILED << 1

# For fewer keys one lookup of all does not pay: RocksDB's binding releases the GIL meanwhile, and
# getting it back from a busy thread may take milliseconds.
MIN_BULK_KEYS = 250
# Records that are copied after their lookup are read in slices, which reuse each other's memory.
KEYS_PER_LOOKUP = 1000


class StagedKv:
    """Staged changes to the store. Reads through this class see them."""

    def __init__(
        self,
        store: WriteBuffer,
        revision: int,
        ttl_queue: TtlQueueHead,
        sessions: Sessions,
        revocations: Revocations,
    ) -> None:
        """``revision`` is the current revision, or 0 if revisions are not enabled."""
        self._store = store
        self.revocations = revocations
        self.purged_bytes = 0  # of the revoked records that commands have touched
        self._on_skip: Callable[[bytes], object] = SkipLimit() if revocations else len
        self.changes: dict[bytes, bytes | None] = {}
        self._ttl_queue = ttl_queue
        self._sessions = sessions
        self._expiry_index: ExpiryIndex | None = None  # created lazily: most entries do not need it
        self.revision = revision
        self.events: list[Change] = []  # not yet added to the history; needs revisions
        self.has_deleted = False  # whether the events may include a deletion
        self._shared_revision = 0  # if not 0, the revision of every change
        # A transaction usually writes the key that it has just compared. The store does not change
        # while entries are staged, so one lookup serves both.
        self._last_key = b""
        self._last_record: bytes | None = None

    @property
    def expiry_index(self) -> ExpiryIndex:
        """The staged index of expiring keys."""
        if self._expiry_index is None:
            self._expiry_index = ExpiryIndex(self._ttl_queue, self.changes, self._sessions)
        return self._expiry_index

    @property
    def ttl_queue(self) -> TtlQueueHead:
        """The current bounds on the head of the TTL queue."""
        return self._ttl_queue if self._expiry_index is None else self._expiry_index.ttl_queue

    def record(self, stored_key: bytes) -> bytes | None:
        """Return a record, including the effects of earlier commands. It may be a Stub."""
        if stored_key in self.changes:
            return self.changes[stored_key]
        if stored_key != self._last_key:
            self._last_key, self._last_record = stored_key, self._store.peek(stored_key)
        record = self._last_record
        return self._unless_revoked(stored_key, record) if self.revocations else record

    def whole_record(self, stored_key: bytes) -> bytes | None:
        """Like ``record``, but always with its value."""
        return with_value(stored_key, self.record(stored_key), self._store.get)

    def records(self, stored_keys: list[bytes]) -> list[bytes | None]:
        """Return the ``record`` of each key. Many keys are looked up in one call."""
        if len(stored_keys) < MIN_BULK_KEYS or self.revocations:
            return [*map(self.record, stored_keys)]
        return [*map(self.changes.get, stored_keys, self._store.peek_many(stored_keys))]

    def iterate(self, prefix: bytes, start: bytes = b"", end: bytes | None = None) -> Items:
        """Yield the records with ``prefix`` from ``start`` until ``end``, with staged changes.

        Raises PurgeNeededError if it meets too many revoked keys.
        """
        items = iterate_with_overlay(self._store.iterate, self.changes, prefix, start)
        if self.revocations:
            return without_revoked(items, self.revocations, self._on_skip, end)
        return items if end is None else takewhile(lambda item: item[ITEM_KEY] < end, items)

    def iterate_parts(self, prefix: bytes, part_bytes: int) -> Callable[[bytes], Items]:
        """Return a function that iterates over one sub-prefix of ``prefix`` of ``part_bytes``.

        The staged changes are scanned once instead of per sub-prefix, so later changes are not
        visible.
        """
        changed = self._store.changed(prefix)
        changed |= {key: record for key, record in self.changes.items() if key.startswith(prefix)}
        parts: dict[bytes, dict[bytes, bytes | None]] = {}
        for key, record in changed.items():
            parts.setdefault(key[:part_bytes], {})[key] = record
        stored = self._store.iterate_stored
        return lambda part: iterate_with_overlay(stored, parts.get(part, {}), part, part)

    def begin_shared_revision(self) -> None:
        """Give all following changes the same revision, as in a transaction."""
        self._shared_revision = self.revision and self.revision + 1

    def end_shared_revision(self) -> None:
        """Give each following change its own revision again."""
        self._shared_revision = 0

    def write_many(
        self, writes: Sequence[WriteFields], context: EntryContext
    ) -> list[ResultFields]:
        """Like ``write`` for each, but fetch all keys in one lookup, which halves the cost."""
        if self.revocations:
            return [self.write(write, context) for write in writes]
        changes = self.changes
        stored_keys = [KEY_PREFIX + key for key, _, _, _ in writes]
        stored = self._store.peek_many(stored_keys)
        results: list[ResultFields] = []
        for write, stored_key, record in zip(writes, stored_keys, stored, strict=True):
            previous = changes.get(stored_key, record)
            _, value, condition, _ = write
            results.append(self.replace(stored_key, previous, value, condition, context))
        return results

    def write(self, write: WriteFields, context: EntryContext) -> ResultFields:
        """Put or delete a key, if its condition holds."""
        key, value, condition, _ = write
        stored_key = KEY_PREFIX + key
        changes = self.changes
        # ``record``, inlined because every write runs this.
        previous = changes[stored_key] if stored_key in changes else self._store.peek(stored_key)
        if self.revocations:
            previous = self._unless_revoked(stored_key, previous)
        return self.replace(stored_key, previous, value, condition, context)

    def delete_many(self, found: Mapping[bytes, bytes], context: EntryContext) -> None:
        """Delete existing keys, between ``begin_shared_revision`` and ``end_shared_revision``.

        ``found`` has their records by stored key; staged changes take precedence. The effect is
        that of a ``write`` for each key.
        """
        previous, expiring = {}, {}
        for stored_key, found_record in found.items():
            record = self.changes.get(stored_key) or found_record
            if is_large(stored_key, record):  # The history takes over its body instead of a copy.
                record = self.record(stored_key) or record
            if expires(record):
                expiring[stored_key] = record
            previous[stored_key] = record
            context.trace.append(record[:VALUE_HEADER_BYTES])
        if expiring:
            self.expiry_index.remove_many(expiring)
        self._record_deletions(previous)

    def _record_deletions(self, previous: Mapping[bytes, bytes]) -> None:
        """Delete keys at the shared revision, and add their previous records to the history."""
        if not previous:
            return
        revision = self.revision = self._shared_revision
        self.has_deleted = True
        for stored_key, record in previous.items():
            unpack_header(record)  # raises if the record is malformed
            self.changes[stored_key] = None
            if revision:
                self.events.append((revision, stored_key, None, record))

    def replace(  # noqa: C901, PLR0912, PLR0913, PLR0917 - calls would slow down every write
        self,
        stored_key: bytes,
        previous: bytes | None,
        value: bytes | None,
        condition: Condition | None,
        context: EntryContext,
        lifetime: Lifetime | None = None,
    ) -> ResultFields:
        """Like ``write``, for a key whose record has just been looked up.

        Only a put may have a ``lifetime``, which needs revisions, and a session that exists.
        """
        if previous is None:
            existed = create_index = mod_index = version = create_revision = 0
        else:
            existed = EXISTED
            create_index, mod_index, version, create_revision, _ = unpack_header(previous)
        revision, index = self.revision, context.mod_index
        if condition is not None and not condition.holds(mod_index):
            return _FAILED | existed, create_index, mod_index, version, revision, b""
        if value is None and previous is None:
            return 0, 0, index, 0, revision, b""
        if revision:
            revision = self.revision = self._shared_revision or revision + 1
        record: bytes | None
        if value is None:
            create_index = version = 0
            self.has_deleted = True
            record, trace = None, previous[:VALUE_HEADER_BYTES]  # type: ignore[index]
        else:
            if not existed:
                create_index, create_revision = index, revision
            version += 1
            if revision:
                trace = pack_header_with_revisions(
                    FORMAT_WITH_REVISIONS, create_index, index, version, create_revision, revision
                )
            else:
                trace = pack_value_header(FORMAT, create_index, index, version)
            if lifetime is not None:
                expiry = compute_expiry(lifetime, previous, context.clock_ms)
                trace = with_expiry(trace, expiry)
                self.expiry_index.replace(stored_key, previous, expiry, len(trace) + len(value))
            record = trace + value
        # The second test is ``expires``, inlined.
        if previous is not None and previous[0] > FORMAT_WITH_REVISIONS and lifetime is None:
            self.expiry_index.remove(stored_key, previous)
        self.changes[stored_key] = record
        context.trace.append(trace)
        if revision:
            self.events.append((revision, stored_key, record, previous))
        elif type(previous) is Stub:  # No history takes over its body.
            self.changes[body_key(stored_key, previous)] = None
        return existed, create_index, index, version, revision, b""

    def revoke(self, session: bytes, revocation: Revocation) -> None:
        """Hide all keys of a session from now on (:mod:`anchor.fsm.mvcc.revocations`)."""
        self.schedule_purge(session, revocation)
        self._on_skip = len  # A scan cannot wait for a purge that begins only after its entry.
        for key, record in list(self.changes.items()):
            self._unless_revoked(key, record)

    def schedule_purge(self, session: bytes, revocation: Revocation) -> None:
        """Start a pass over the keys of a revoked session, in place of any unfinished one."""
        self.revocations = {**self.revocations, session: revocation}
        self.changes[REVOCATION_PREFIX + session] = revocation.encode()

    def _unless_revoked(self, stored_key: bytes, record: bytes | None) -> bytes | None:
        """Return the record, unless it is that of a revoked key: then purge it and return None."""
        if record is None or not stored_key.startswith(KEY_PREFIX):
            return record
        revocation = self.revocations.get(session_of(record))
        if revocation is None:
            return record
        record = with_value(stored_key, record, self._store.get)
        self.changes.update(move_to_history(stored_key, record, revocation.revision))
        self.purged_bytes += len(record)
        return None

    def renew(
        self, write: WriteFields, lifetime: Lifetime, context: EntryContext
    ) -> ResultFields | None:
        """Rewrite a key with a TTL whose queue entry can stay. Return None in any other case.

        This fast path has the effect of ``replace`` at the cost of a plain write, since
        renewals may be frequent.
        """
        key, value, condition, _ = write
        stored_key, ttl_ms, clock_ms = KEY_PREFIX + key, lifetime.ttl_ms, context.clock_ms
        previous = self.record(stored_key)
        if previous is None or previous[0] != FORMAT_WITH_TTL or not ttl_ms or condition:
            return None
        create_index, _, version, create_revision, *_, due_ms = unpack_header_with_ttl(previous)
        if due_ms > clock_ms + ttl_ms or value is None:
            return None
        version, index = version + 1, context.mod_index
        revision = self.revision = self._shared_revision or self.revision + 1
        numbers = create_index, index, version, create_revision, revision, ttl_ms, clock_ms, due_ms
        header = pack_header_with_ttl(FORMAT_WITH_TTL, *numbers)
        record = self.changes[stored_key] = header + value
        context.trace.append(header)
        self.events.append((revision, stored_key, record, previous))
        return EXISTED, create_index, index, version, revision, b""

    def requeue(
        self, stored_key: bytes, record: bytes, expiry: Expiry, context: EntryContext
    ) -> None:
        """Move a key to a later position in the TTL queue, without creating a revision."""
        if type(record) is not Stub and is_large(stored_key, record):
            self.changes[old_body_key(stored_key)] = None
        record = with_value(stored_key, record, self._store.get)
        after = self.changes[stored_key] = with_expiry(record, expiry)
        context.trace.append(after[: header_bytes(after)])
        self.expiry_index.replace(stored_key, record, expiry, len(after))

    def delete_expired(self, stored_key: bytes, record: bytes, context: EntryContext) -> None:
        """Delete an expired key whose index entry the caller has removed."""
        result = self.replace(stored_key, permanent_header(record), None, None, context)
        self.events[-1] = result[RESULT_REVISION], stored_key, None, as_expired(record)

    def delete_expired_many(self, stored_keys: list[bytes], context: EntryContext) -> None:
        """Like ``delete_expired`` for each key. Requires a shared revision."""
        expired: dict[bytes, bytes] = {}
        for start in range(0, len(stored_keys), KEYS_PER_LOOKUP):
            keys = stored_keys[start : start + KEYS_PER_LOOKUP]
            found = [record or b"" for record in self.records(keys)]
            context.trace.extend([permanent_header(each)[:VALUE_HEADER_BYTES] for each in found])
            expired.update(zip(keys, map(as_expired, found), strict=True))
        self._record_deletions(expired)


MAX_PURGED_KEYS, MAX_PURGED_BYTES = 200, 1 << 20
"""The work of one step, which takes a few milliseconds."""


class PurgeStep(NamedTuple):
    """The store changes of one step, the bytes that it read, and what is left to do, if any."""

    changes: dict[bytes, bytes | None]
    size_bytes: int
    remaining: Revocation | None


def move_to_history(stored_key: bytes, record: bytes, revision: int) -> dict[bytes, bytes | None]:
    """Return the store changes that purge one key, which was revoked at ``revision``."""
    return {
        stored_key: None,
        purged_key(revision, stored_key): as_expired(record),
        tombstone_key(stored_key, revision): b"",
        **dict.fromkeys(body_keys(stored_key, record)),
    }


def next_purge_step(store: ReadableStore, session: bytes, revocation: Revocation) -> PurgeStep:
    """Compute the next step of a revocation. ``store`` must not hide revoked keys."""
    revision, is_compacted, start = revocation
    changes, size_bytes, remaining = ChangesWithGaps(), 0, None
    visited: list[bytes] = []
    deleted: list[bytes] = []
    for stored_key in attached_keys(store, session, start=start):
        if len(visited) == MAX_PURGED_KEYS or size_bytes >= MAX_PURGED_BYTES:
            remaining = revocation._replace(next_key=stored_key)
            break
        visited.append(stored_key)
        record = store.get(stored_key) or b""
        size_bytes += len(stored_key) + len(record)
        # A command may have purged the key already, and may have created it again.
        if record and session_of(record) == session:
            deleted.append(stored_key)
            changes.update(move_to_history(stored_key, record, revision))
    if deleted and _are_adjacent(store, deleted):
        changes.gaps.append((deleted[0], deleted[-1] + b"\0"))
    if is_compacted:
        for prefix in (ATTACHED_PREFIX + session, purged_key(revision, b"")):
            changes.update(dict.fromkeys(prefix + key for key in visited))
            changes.gaps.append((prefix + start, prefix + visited[-1] + b"\0"))
        changes.update(dict.fromkeys(tombstone_key(key, revision) for key in visited))
    changes[REVOCATION_PREFIX + session] = None if remaining is None else remaining.encode()
    return PurgeStep(changes, size_bytes, remaining)


def _are_adjacent(store: ReadableStore, stored_keys: list[bytes]) -> bool:
    """Return whether no other key lies between these sorted keys, which exist."""
    found = store.iterate(KEY_PREFIX, stored_keys[0])
    return all(key == next(found)[ITEM_KEY] for key in stored_keys)
