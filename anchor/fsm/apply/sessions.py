"""Client sessions (etcd's leases): expiry and exactly-once writes (thesis §6.3).

A session's sequence numbers are consecutive, so its cached results are those of the last few
numbers, in order.

A session expires when it has been unused for its TTL by the state machine's clock, plus any grace
period after an election (:mod:`anchor.fsm.apply.context`). At the session limit, a new
session is refused or takes the place of another (:mod:`anchor.fsm.apply.session_limit`).

A session's number is derived from its position in the log, unless the command has one. Live
sessions have distinct numbers: a request for a number in use fails, and a derived number that is in
use is incremented until it is free. The number is not secret. It suffices to renew the session,
close it and attach keys to it, but sequenced writes need the full ID, which includes a random
token.

All sessions are in memory and are modified in place while entries are staged. An undo log restores
them if the entries are discarded. Their records are written to the store together with all other
changes.

Heaps order the sessions by expiry and by last use. They are not updated on each use, which is
frequent. A heap entry may therefore be too early but never too late, and is corrected when it
reaches the top. The first correct entry is the same on all members, whatever else their heaps
contain.
"""

from __future__ import annotations

from heapq import heapify, heappop, heappush
from typing import TYPE_CHECKING, Final

from anchor.conventions.client_limits import admits, client_name
from anchor.fsm.apply.context import NEVER_MS, NO_GRACE, Grace
from anchor.fsm.apply.session_limit import EvictionQueue, ProtectedSessions
from anchor.fsm.commands import (
    ANY_TOKEN,
    BATCH_POSITION_BITS,
    NUMBER_BYTES,
    SESSION_ID_BYTES,
    CloseSession,
    KeepAlive,
    OpenSession,
    SessionResult,
    Status,
    session_id,
)
from anchor.fsm.encoding.records import SESSION_PREFIX
from anchor.fsm.encoding.session_records import (
    CACHED_RESULT_FIELDS,
    MAX_CACHED_RESULTS,
    NO_KEYS,
    OWNER,
    SEQUENCE,
    TTL_MS,
    USED_INDEX,
    USED_MS,
    AttachedKeys,
    Holder,
    Session,
    SessionFields,
    SessionInfo,
    decode,
    decode_attached,
    decode_holder,
    encode,
    rejection,
    replay,
)
from anchor.fsm.write_options import Lifetime

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from anchor.fsm.apply.context import EntryContext
    from anchor.fsm.commands import ResultFields
    from anchor.fsm.write_options import SessionSequence

_DUE_MS: Final = 0  # the fields of an entry of the expiry heap
_FULL_ID: Final = 1
_DONE = Status.DONE
_ANY_TOKEN = ANY_TOKEN.to_bytes(SESSION_ID_BYTES - NUMBER_BYTES, "big")


type Execute[Request] = Callable[[Request, EntryContext], ResultFields]


class Sessions:
    """All sessions, by full ID."""

    def __init__(self, records: Iterable[tuple[bytes, bytes]], stored_index: int) -> None:
        """Load the session records of a store that has applied ``stored_index``."""
        start = len(SESSION_PREFIX)
        self._by_id: dict[bytes, SessionFields] = {}
        self._attached: dict[bytes, AttachedKeys] = {}  # only sessions that have attached keys
        self._holders: dict[bytes, Holder] = {}  # only sessions from protocol 7 on
        for key, record in records:
            self._by_id[key[start:]] = decode(record)
            if (attached := decode_attached(record)).keys:
                self._attached[key[start:]] = attached
            if holder := decode_holder(record):
                self._holders[key[start:]] = holder
        self._ids = {full_id[:NUMBER_BYTES]: full_id for full_id in self._by_id}  # by number
        # The undo logs: the ID and previous value for each staged change, in order.
        self._undo_log: list[tuple[bytes, SessionFields | None]] = []
        self._attached_undo_log: list[tuple[bytes, AttachedKeys | None]] = []
        self._holders_undo_log: list[tuple[bytes, Holder | None]] = []
        self._requeued: list[tuple[int, bytes]] = []  # expiry heap entries that were corrected
        # Sessions that may have changed since ``_stored_index``. A session that was used after that
        # index is already listed, so repeated writes do not add it again.
        self._dirty: list[bytes] = []
        self._stored_index = stored_index
        self._expiry_heap: list[tuple[int, bytes]] = []
        # At the limit, ``_make_room`` evicts a session of ``_evictable``. That has written with a
        # sequence number, has no keys, and was never used as a lease. Before protocol 7, it evicts
        # one of ``_without_keys`` instead. Each queue skips the sessions that its test names.
        self._protected = ProtectedSessions()
        self.counts = self._protected.counts  # includes staged changes
        self._evictable = EvictionQueue(self._by_id, self._protected.__contains__)
        self._staged_numbers: set[bytes] = set()  # of sessions that ended, or whose keys changed
        self._without_keys = EvictionQueue(self._by_id, self._attached.__contains__)
        for full_id in self._by_id:
            self._track(full_id)
        self.count = len(self._by_id)  # excludes staged changes

    def write[Request](
        self,
        write: Request,
        dedup: SessionSequence,
        execute: Execute[Request],
        context: EntryContext,
    ) -> ResultFields:
        """Execute the session's next write. For any other, return the cached result or an error.

        Every write in a session runs this, so it avoids function calls.
        """
        full_id, sequence, kept, fingerprint = dedup
        by_id = self._by_id
        session = by_id.get(full_id)
        if session is None:
            return rejection(Status.NO_SESSION)
        if sequence != session[SEQUENCE] + 1:
            return _out_of_order(session, sequence, fingerprint)
        result = execute(write, context)
        earlier = () if kept == 1 else _earlier_results(session, kept)
        self._undo_log.append((full_id, session))
        if session[USED_INDEX] <= self._stored_index:
            self._dirty.append(full_id)
        by_id[full_id] = (
            session[TTL_MS],
            context.clock_ms,
            context.index,
            session[OWNER],
            sequence,
            fingerprint,
            result,
            earlier,
        )
        if sequence == 1:
            self._classify(full_id)
        return result

    def open(self, command: OpenSession, position: int, context: EntryContext) -> SessionResult:
        """Create a session, evicting others at the limit.

        ``position`` is its index in the batch.
        """
        ttl_ms, token, _, number, owner, client = command
        if self.id_of(number) is not None:
            return SessionResult(number, 0, Status.REUSED)
        if not self._make_room(command, context):
            return SessionResult(0, 0, Status.ABORTED)
        if not number:
            number = (context.index << BATCH_POSITION_BITS) + position
            while self.id_of(number) is not None:
                number += 1
        full_id = session_id(number, token)
        self._ids[full_id[:NUMBER_BYTES]] = full_id
        session = Session(ttl_ms, context.clock_ms, context.index, owner)
        self._use(full_id, session, context)
        if client:
            self._holders_undo_log.append((full_id, None))
            self._holders[full_id] = Holder(client)
        self._track(full_id)
        return SessionResult(number, ttl_ms)

    def keep_alive(self, command: KeepAlive, context: EntryContext) -> SessionResult:
        """Restart a session's TTL."""
        full_id = session_id(*command)
        session = self._by_id.get(full_id)
        if session is None:
            return SessionResult(command.session, 0, Status.NO_SESSION)
        ttl_ms = session[TTL_MS]
        self._use(full_id, (ttl_ms, context.clock_ms, context.index, *session[OWNER:]), context)
        self._mark_as_lease(full_id)
        return SessionResult(command.session, ttl_ms, _DONE, 0)

    def close(self, command: CloseSession, context: EntryContext) -> SessionResult:
        """Close a session whose keys have been deleted."""
        full_id = session_id(*command)
        if full_id not in self._by_id:
            return SessionResult(command.session, 0, Status.NO_SESSION)
        self.remove(full_id, context)
        return SessionResult(command.session, 0)

    def due(self, due_ms: int, grace: Grace, limit: AttachedKeys | None = None) -> list[bytes]:
        """Return the sorted IDs of sessions that expire by ``due_ms``.

        The caller must ``remove`` them.

        With a ``limit``, it takes the earliest sessions until their attached keys reach the limit,
        which the last one may exceed. Each session also counts as one key.
        """
        heap, due, keys, size_bytes = self._expiry_heap, set[bytes](), 0, 0
        while heap and heap[0][_DUE_MS] <= due_ms:
            if limit is not None and (keys >= limit.keys or size_bytes >= limit.size_bytes):
                break
            heap_entry = queued_ms, full_id = heappop(heap)
            session = self._by_id.get(full_id)
            if session is None or full_id in due:
                continue
            expires_at_ms = _expires_at_ms(session, grace)
            if expires_at_ms > queued_ms:
                self._requeued.append(heap_entry)
                heappush(heap, (expires_at_ms, full_id))
                continue
            due.add(full_id)
            attached = self._attached.get(full_id, NO_KEYS)
            keys, size_bytes = keys + attached.keys + 1, size_bytes + attached.size_bytes
        return sorted(due)

    def remove(self, full_id: bytes, context: EntryContext) -> None:
        """Remove a session whose keys have been deleted."""
        self._log_change(full_id, self._by_id.pop(full_id))
        del self._ids[full_id[:NUMBER_BYTES]]
        self._staged_numbers.add(full_id[:NUMBER_BYTES])
        if full_id in self._attached:
            self._attached_undo_log.append((full_id, self._attached.pop(full_id)))
        if full_id in self._holders:
            self._holders_undo_log.append((full_id, self._holders.pop(full_id)))
        self._protected.update(full_id, None)
        context.trace.append(b"e%b " % full_id)

    def _make_room(self, command: OpenSession, context: EntryContext) -> bool:
        """Return whether the session may be opened, and evict others if that is necessary."""
        limit = max(1, command.max_sessions)
        if not (command.client or self._holders):  # Holders prove that protocol 7 is in use.
            if len(self._attached) >= limit:
                return False
            while len(self._by_id) >= limit:
                self.remove(self._without_keys.pop(), context)
            return True
        held = self.counts.held_by(command.client or _client_of_owner(command.owner))
        if not admits(limit, self.counts.used, held):
            return False
        if not admits(limit, len(self._by_id), held):
            self.remove(self._evictable.pop(), context)
        return True

    def _mark_as_lease(self, full_id: bytes) -> None:
        """Protect a session for the rest of its life, if its record can say so."""
        holder = self._holders.get(full_id)
        if holder is not None and not holder.is_lease:
            self._holders_undo_log.append((full_id, holder))
            self._holders[full_id] = Holder(holder.client, is_lease=True)
            self._classify(full_id)

    def _classify(self, full_id: bytes) -> None:
        """Record whether an existing session is now protected or evictable."""
        session, holder = self._by_id[full_id], self._holders.get(full_id)
        client, is_lease = holder or (_client_of_owner(session[OWNER]), False)
        if is_lease or not session[SEQUENCE] or full_id in self._attached:
            self._protected.update(full_id, client)
        else:
            self._protected.update(full_id, None)
            self._evictable.push(full_id)

    def id_of(self, number: int) -> bytes | None:
        """Return the full ID of the session with this number, or None."""
        return self._ids.get(number.to_bytes(NUMBER_BYTES, "big"))

    def with_token(self, command: KeepAlive | CloseSession) -> KeepAlive | CloseSession:
        """Fill in the token of a command that names its session only by number."""
        full_id = self.id_of(command.session)
        if full_id is None:
            return command
        return type(command)(command.session, int.from_bytes(full_id[NUMBER_BYTES:], "big"))

    def with_full_id(self, lifetime: Lifetime | None) -> Lifetime | None:
        """Fill in the token of a lifetime that names its session only by number."""
        if lifetime is None or lifetime.session[NUMBER_BYTES:] != _ANY_TOKEN:
            return lifetime
        full_id = self._ids.get(lifetime.session[:NUMBER_BYTES], lifetime.session)
        return Lifetime(0, full_id)

    def attached_to(self, full_id: bytes) -> AttachedKeys | None:
        """Return the count and size of a session's keys, or None if the session does not exist."""
        return self._attached.get(full_id, NO_KEYS) if full_id in self._by_id else None

    def largest_bytes(self) -> int:
        """Return the size of the largest session's keys."""
        return max((each.size_bytes for each in self._attached.values()), default=0)

    def adjust_attached(self, full_id: bytes, keys: int, size_bytes: int) -> None:
        """Add to the count and size of a session's keys. The amounts may be negative.

        Even equal totals become a new object, by which readers notice that the keys have changed.
        """
        before = self._attached.get(full_id)
        self._attached_undo_log.append((full_id, before))
        self._staged_numbers.add(full_id[:NUMBER_BYTES])
        self._dirty.append(full_id)
        if before is not None:
            keys += before.keys
            size_bytes += before.size_bytes
        if keys:
            self._attached[full_id] = AttachedKeys(keys, size_bytes)
        else:
            del self._attached[full_id]
        holder = self._holders.get(full_id)
        if holder is not None and holder.is_lease:  # It is protected with or without keys.
            return
        if before is None:
            self._mark_as_lease(full_id)
            self._classify(full_id)
        elif not keys:
            self._classify(full_id)
            self._without_keys.push(full_id)

    def _track(self, full_id: bytes) -> None:
        """Add a session to the heaps, and rebuild the one by expiry if most of it is stale."""
        self._classify(full_id)
        self._without_keys.push(full_id)
        by_id = self._by_id
        heappush(self._expiry_heap, (_expires_at_ms(by_id[full_id], NO_GRACE), full_id))
        if len(self._expiry_heap) > 2 * len(by_id) + 100:
            self._expiry_heap = [(_expires_at_ms(by_id[each], NO_GRACE), each) for each in by_id]
            heapify(self._expiry_heap)

    @property
    def earliest_expiry_ms(self) -> int:
        """A lower bound on the next expiry time."""
        while self._expiry_heap and self._expiry_heap[0][_FULL_ID] not in self._by_id:
            heappop(self._expiry_heap)
        return self._expiry_heap[0][_DUE_MS] if self._expiry_heap else NEVER_MS

    def _use(self, full_id: bytes, session: SessionFields, context: EntryContext) -> None:
        self._log_change(full_id, self._by_id.get(full_id))
        self._by_id[full_id] = session
        context.trace.append(b"u%b " % full_id)

    def _log_change(self, full_id: bytes, before: SessionFields | None) -> None:
        self._undo_log.append((full_id, before))
        self._dirty.append(full_id)

    def expires_at_ms(self, full_id: bytes, grace: Grace) -> int | None:
        """Return when the session expires unless it is used, or None if it does not exist."""
        session = self._by_id.get(full_id)
        return None if session is None else _expires_at_ms(session, grace)

    def describe(self, full_id: bytes, grace: Grace) -> SessionInfo:
        """Return the public description of an existing session."""
        session = self._by_id[full_id]
        return SessionInfo(full_id, session[TTL_MS], _expires_at_ms(session, grace), session[OWNER])

    def ids(self) -> list[bytes]:
        """Return the IDs of all sessions."""
        return list(self._by_id)

    def commit(self) -> None:
        """Make the staged changes permanent by clearing the undo logs."""
        self._staged_numbers.clear()
        if self._undo_log:
            self._undo_log.clear()
            self.count = len(self._by_id)
        if self._attached_undo_log or self._holders_undo_log or self._requeued:
            self._attached_undo_log.clear()
            self._holders_undo_log.clear()
            self._requeued.clear()

    @property
    def has_changes(self) -> bool:
        """Whether there are staged changes to ``undo``."""
        return bool(self._undo_log or self._attached_undo_log or self._requeued)

    def may_be_staged(self, number: int, applied_index: int) -> bool:
        """Return whether a staged entry may have changed this session or its attached keys."""
        number_bytes = number.to_bytes(NUMBER_BYTES, "big")
        if number_bytes in self._staged_numbers:
            return True
        full_id = self._ids.get(number_bytes)
        return full_id is not None and self._by_id[full_id][USED_INDEX] > applied_index

    def undo(self) -> None:
        """Revert the staged changes."""
        self._staged_numbers.clear()
        changed = {full_id for full_id, _ in (*self._undo_log, *self._attached_undo_log)}
        _roll_back(self._undo_log, self._by_id)
        _roll_back(self._attached_undo_log, self._attached)
        _roll_back(self._holders_undo_log, self._holders)
        for heap_entry in self._requeued:
            heappush(self._expiry_heap, heap_entry)
        self._requeued.clear()
        for full_id in changed - self._by_id.keys():
            self._ids.pop(full_id[:NUMBER_BYTES], None)
            self._protected.update(full_id, None)
        for full_id in changed & self._by_id.keys():
            self._ids[full_id[:NUMBER_BYTES]] = full_id
            self._track(full_id)

    def changes(self) -> dict[bytes, bytes | None]:
        """Return the records of at least all sessions that changed since ``mark_stored``."""
        found: dict[bytes, bytes | None] = {}
        for full_id in dict.fromkeys(self._dirty):
            session = self._by_id.get(full_id)
            attached, holder = self._attached.get(full_id, NO_KEYS), self._holders.get(full_id)
            record = None if session is None else encode(session, attached, holder)
            found[SESSION_PREFIX + full_id] = record
        return found

    def mark_stored(self, index: int) -> None:
        """Record that the store has all sessions as of the entry at ``index``."""
        self.commit()
        self._dirty.clear()
        self._stored_index = index


def _client_of_owner(owner: bytes) -> str:
    """Return the client of a session from before protocol 7, which recorded no address."""
    return client_name(owner.decode(errors="replace"), None)


def _roll_back[Fields: (SessionFields, AttachedKeys, Holder)](
    before: list[tuple[bytes, Fields | None]], by_id: dict[bytes, Fields]
) -> None:
    for full_id, fields in reversed(before):
        if fields is None:
            by_id.pop(full_id, None)
        else:
            by_id[full_id] = fields
    before.clear()


def _expires_at_ms(session: SessionFields, grace: Grace) -> int:
    return grace.expiry_ms(session[USED_MS], session[TTL_MS])


def _earlier_results(session: SessionFields, kept: int) -> tuple[int | bytes, ...]:
    """Return the older cached results to retain, so that ``kept`` remain with the new one."""
    *_, sequence, fingerprint, result, earlier = session
    others = min(kept, MAX_CACHED_RESULTS) - 1
    if others < 1 or not sequence:
        return ()
    return (*earlier, fingerprint, *result)[-CACHED_RESULT_FIELDS * others :]


def _out_of_order(session: SessionFields, sequence: int, fingerprint: int) -> ResultFields:
    """Return the cached result or the error for a write that is not the next in sequence."""
    *_, last, last_fingerprint, result, earlier = session
    if sequence > last:
        return rejection(Status.SEQUENCE_GAP)
    first = CACHED_RESULT_FIELDS * (sequence - last) + len(earlier)
    if first < 0 or not sequence:
        return rejection(Status.SEQUENCE_TOO_OLD)
    results = (*earlier, last_fingerprint, *result)
    cached = results[first : first + CACHED_RESULT_FIELDS]
    return replay(fingerprint, cached)  # type: ignore[arg-type]  # the slice is one CachedResult
