"""The state machine: applies entries atomically.

Entries are first executed into a :class:`StagedEntries`. The machine's own fields change only after
the store has accepted all staged changes, so an error leaves everything unchanged.

``prepare`` can stage entries while a member is still waiting for them to commit.
"""

from __future__ import annotations

from itertools import islice
from operator import attrgetter
from types import MappingProxyType
from typing import TYPE_CHECKING, NamedTuple, Protocol

from anchor.fsm.apply.access import access_records, read_access_version, updated_access_records
from anchor.fsm.apply.batch import (
    EXPIRY_INTERVAL_MS,
    AppliedEntry,
    BatchOutcome,
    StagedEntries,
    origin_records,
)
from anchor.fsm.apply.context import NEVER_MS, Grace
from anchor.fsm.apply.expiry_index import TtlQueueHead
from anchor.fsm.apply.history import Retention, trimmed_key_range
from anchor.fsm.apply.idempotency import IdempotencySummary
from anchor.fsm.apply.kv import next_purge_step
from anchor.fsm.apply.sessions import Sessions
from anchor.fsm.encoding import records
from anchor.fsm.mvcc import skip_index
from anchor.fsm.mvcc.changed_keys import ChangedKeys, ChangedKeysCache
from anchor.fsm.mvcc.key_counts import KeyCounts
from anchor.fsm.mvcc.recent_changes import RecentChanges
from anchor.fsm.mvcc.records import CHANGE_REVISION
from anchor.fsm.mvcc.revocations import (
    LiveKeys,
    PurgeNeededError,
    attached_keys,
    attached_span,
    load_revocations,
)
from anchor.fsm.queries.catch_up import SuspendedCatchUps
from anchor.fsm.queries.quiet_spans import QuietSpans
from anchor.fsm.queries.source import HistorySource
from anchor.fsm.reads import KeyReader
from anchor.fsm.store import ITEM_RECORD
from anchor.fsm.write_buffer import WriteBuffer

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from anchor.conventions.client_limits import LimitUse
    from anchor.fsm.apply.history import StagedHistory
    from anchor.fsm.commands import Compact
    from anchor.fsm.encoding.records import AppliedState, Expiry, Origin
    from anchor.fsm.encoding.session_records import AttachedKeys, SessionInfo
    from anchor.fsm.mvcc.records import Change
    from anchor.fsm.store import Changes, StateStore

MAX_DIGESTS = 4096

MAX_NOTIFIED_CHANGES = 2000
"""An entry with more changes removes the listeners, which would take too long to follow it."""

LARGE_ENTRY_PAUSES = 3
"""``apply`` pauses this often for a large entry: after executing it, once without any work, since
the caller may come back before it has polled its sockets, and after encoding the history."""


class Position(NamedTuple):
    """A store's last applied entry and the configuration at that entry."""

    last_index: int
    last_term: int
    configuration: bytes | None
    configuration_index: int


def read_position(store: StateStore) -> Position:
    """Read a store's position without loading a state machine. Takes a few µs."""
    applied = _read_applied(store)
    index, configuration = _read_configuration(store)
    return Position(applied.last_index, applied.last_term, configuration, index)


def _read_applied(store: StateStore) -> AppliedState:
    return records.applied_or_initial(store.get(records.APPLIED_KEY))


def _read_configuration(store: StateStore) -> tuple[int, bytes | None]:
    record = store.get(records.CONFIGURATION_KEY)
    return (0, None) if record is None else records.decode_configuration(record)


NO_CHANGES: Mapping[bytes, bytes | None] = MappingProxyType({})


class ChangeListener(Protocol):
    """A cache that follows the keys. It is valid while it is among the machine's ``listeners``."""

    def on_changes(self, changes: list[Change]) -> None:
        """Take the changes of an applied entry."""


class StateMachine(KeyReader):
    """Applies the log to a store and reads from it. See :mod:`anchor.fsm`.

    Up to ``entries_per_write`` entries are buffered and written to the store together, which is
    much cheaper.
    """

    def __init__(self, store: StateStore, entries_per_write: int = 1) -> None:
        self._entries_per_write = entries_per_write
        self._staged_type: Callable[..., StagedEntries] = StagedEntries
        # The cost of all applied entries: their payloads, and the records replaced or compacted.
        self.work_bytes = 0
        self.purge_steps = 0  # how often revoked keys have been purged
        self._max_apply_bytes = float("inf")
        self._may_pause = False
        self._live = LiveKeys(store, {})  # Watchers may hold it across a ``load``.
        self.load(store)

    def limit_apply(self, max_bytes: float = float("inf"), *, may_pause: bool = False) -> None:
        """Bound the work of each call of ``apply``.

        It stops after the entry with which it has replaced or compacted more than ``max_bytes``.
        With ``may_pause``, it may spread a large entry over several calls.
        """
        self._max_apply_bytes, self._may_pause = max_bytes, may_pause

    def load(self, store: StateStore) -> None:
        """Replace all state with that of ``store``, as after installing a snapshot."""
        self._store = WriteBuffer(store)
        applied = _read_applied(store)
        since = skip_index.open_span_start(store.get(skip_index.OPEN_SPAN_KEY), applied.revision)
        self._set_applied(applied._replace(expiring_since=since))
        self._grace = Grace(applied.grace_ms, applied.elected_ms)
        self._stored_index = applied.last_index  # the last entry written to the store
        self.configuration_index, self.configuration = _read_configuration(store)
        # Ordered by the index of the last batch, the oldest first: an origin moves to the end
        # when a batch of it is applied.
        self._origins = _load_origins(store)
        self._sessions = Sessions(store.iterate(records.SESSION_PREFIX), self._stored_index)
        self._idempotency_keys = IdempotencySummary.load(applied.idempotency_key_count)
        self._ttl_queue = TtlQueueHead.load(store)
        self.access_version = read_access_version(store)
        self._access: Mapping[bytes, bytes] | None = None  # until the first call of ``access``
        # Whether some keys or sessions that are due were left for the next entry.
        second_ms = self.clock_ms - self.clock_ms % EXPIRY_INTERVAL_MS
        self.has_more_to_expire = self.revision > 0 and self.earliest_expiry_ms <= second_ms
        self._prepared: StagedEntries | None = None
        self._pauses = 0  # since entries were last applied
        # A ring buffer of (index, digest after that index).
        self._digests: list[tuple[int, bytes]] = [(-1, b"")] * MAX_DIGESTS
        self._digests[applied.last_index % MAX_DIGESTS] = (applied.last_index, applied.digest)
        self.recent = RecentChanges(applied.revision, get=store.get)
        # The large sessions whose keys are left to ``purge``. The readers share this dictionary.
        self.revocations = load_revocations(store)
        self._awaits_purge = False  # whether the next entry cannot be applied before that is done
        self._live.switch_to(self._store, self.revocations)
        self._history = HistorySource(self._store, revocations=self.revocations)
        self._catch_ups = SuspendedCatchUps()
        self._quiet_spans = QuietSpans()
        self._retention = Retention(self._store)
        self.counts = KeyCounts()  # usable once revisions are enabled
        self.changed_keys = ChangedKeysCache()
        # This is emptied whenever keys change without a list of the changes.
        self.listeners: set[ChangeListener] = set()

    def read_changes(self, changed: ChangedKeys) -> bool:
        """Advance ``changed`` by a step, and return whether it has reached the current revision."""
        return changed.read_to >= self.revision or changed.advance(self._store)

    def would_compact(self, limits: Compact) -> bool:
        """Return whether the command would compact or remove anything now. Takes a few µs."""
        return self._retention.would_compact(self._applied, limits)

    def resolve_limits(self, limits: Compact) -> Compact:
        """Return the command to propose for these retention limits. Takes up to a few ms."""
        return self.compactions(limits, 1)[0]

    def compactions(self, limits: Compact, max_commands: int) -> list[Compact]:
        """Like ``resolve_limits``, but with further commands if one cannot remove enough."""
        commands = self._retention.compactions(self._applied, limits)
        return [*islice(commands, max_commands)] or [limits]

    def shrink_history_cache(self) -> None:
        """Free the memory that reads of the history have taken."""
        self._history.discard_records()
        self._catch_ups.discard_unused()

    def history_bytes(self) -> int:
        """Return the uncompressed size of the history. Takes a few µs."""
        return self._retention.history_bytes(self._applied)

    def buffered_bytes(self) -> int:
        """Return the size of the applied changes that the store does not have yet."""
        return self._store.buffered_bytes()

    def trimmed_history(self) -> tuple[int, tuple[bytes, bytes]]:
        """Return the total bytes of history removed so far, and the key range that held them."""
        applied = self._applied
        return applied.written_bytes - self.history_bytes(), trimmed_key_range(applied)

    def last_number(self, origin: int) -> int:
        """Return the number of an origin's last applied batch, or 0 if none is known."""
        seen = self._origins.get(origin)
        return 0 if seen is None else seen.number

    @property
    def session_count(self) -> int:
        """The number of sessions."""
        return self._sessions.count

    def session_use(self, max_sessions: int) -> LimitUse:
        """Return the report on the sessions that cannot be evicted, including prepared ones."""
        return self._sessions.counts.use("sessions", max_sessions)

    def session(self, number: int) -> SessionInfo | None:
        """Return the session with this number, or None."""
        if self._sessions.may_be_staged(number, self.applied_index):
            self._discard_prepared()  # prepared changes may never be committed
        full_id = self._sessions.id_of(number)
        if full_id is None:
            return None
        return self._sessions.describe(full_id, self._grace)

    def sessions(self) -> list[SessionInfo]:
        """Return all sessions, ordered by expiry time. Takes 1 µs per session."""
        self._discard_prepared()
        grace = self._grace
        sessions = [self._sessions.describe(each, grace) for each in self._sessions.ids()]
        return sorted(sessions, key=attrgetter("expires_at_ms", "id"))

    def session_ids(self) -> list[bytes]:
        """Return the IDs of all sessions, in no particular order."""
        self._discard_prepared()
        return self._sessions.ids()

    def session_key_count(self, session: bytes) -> int:
        """Return the number of keys attached to a session ID, or 0 if there is no such session."""
        self._discard_prepared()
        attached = self.prepared_session_size(session)
        return 0 if attached is None else attached.keys

    def prepared_session_size(self, session: bytes) -> AttachedKeys | None:
        """Return the count and size of a session's keys, including prepared changes."""
        return self._sessions.attached_to(session)

    def largest_session_bytes(self) -> int:
        """Return the size of the largest session's keys, including prepared changes."""
        return self._sessions.largest_bytes()

    def keys_of_session(
        self, session: bytes, start: bytes = b"", limit: int | None = None
    ) -> list[bytes]:
        """Return the keys attached to a session ID from ``start`` on. Takes 1 µs per key."""
        if not self.session_key_count(session):
            return []  # The index of a large session outlives it, and its number may be reused.
        stored_keys = attached_keys(self._store, session, start=records.KEY_PREFIX + start)
        return [key[len(records.KEY_PREFIX) :] for key in islice(stored_keys, limit)]

    def access(self) -> Mapping[bytes, bytes]:
        """Return all access records in order of their names, as of ``access_version``.

        The first call takes 1 µs per record. Later entries do not change the result.
        """
        if self._access is None:
            self._access = access_records(self._store)
        return self._access

    @property
    def earliest_expiry_ms(self) -> int:
        """A lower bound on the next expiry of a key, session or idempotency key."""
        return min(
            self._sessions.earliest_expiry_ms,
            self._idempotency_keys.earliest_expiry_ms,
            self._ttl_queue.earliest_expiry_ms,
        )

    @property
    def has_ttls(self) -> bool:
        """Whether there is a session, or there may be a key with a TTL."""
        return self._sessions.count > 0 or self._ttl_queue.earliest_expiry_ms < NEVER_MS

    @property
    def has_protocol_5(self) -> bool:
        """Whether the state has entered protocol 5, through a batch with ``limits_grace``."""
        return self._grace.has_protocol_5

    def expires_at_ms(self, expiry: Expiry) -> int | None:
        """Return when a key expires unless it is renewed, or None if its session is gone."""
        grace = self._grace
        if expiry.ttl_ms:
            return grace.expiry_ms(expiry.since_ms, expiry.ttl_ms)
        if self._sessions.has_changes:
            self._discard_prepared()  # as in ``session``
        return self._sessions.expires_at_ms(expiry.session, grace)

    def digest_at(self, index: int) -> bytes | None:
        """Return the digest after the entry at ``index``, or None if it is no longer retained.

        The last few thousand are retained, but only the newest survives a restart.
        """
        found, digest = self._digests[index % MAX_DIGESTS]
        return digest if found == index else None

    def prepare(self, entries: Sequence[AppliedEntry]) -> None:
        """Stage the next entries ahead of ``apply``, even if they are not committed yet.

        This has no visible effect and raises nothing. If ``apply`` receives other entries, it
        discards the staged work.
        """
        if self._prepared is not None or not entries or entries[0].index != self.applied_index + 1:
            return
        try:
            if 2 * (self.applied_index - self._stored_index) >= self._entries_per_write:
                self.flush()  # now, rather than later while clients wait
            self._prepared = self._new_staged()
            self._extend(self._prepared, entries)
        except Exception:  # noqa: BLE001 - ``apply`` raises it again if the entries commit
            self._discard_prepared()

    def apply(self, entries: Sequence[AppliedEntry]) -> list[BatchOutcome | None]:
        """Atomically apply ``entries``, which must follow the last applied one.

        Returns an outcome for each command entry and None for the others. If an entry cannot be
        applied (FsmError) or the store raises, nothing changes. After ``limit_apply``, a call may
        apply only the first entries, or none. The others have no outcome: pass them again.
        """
        if not entries:
            return []
        if self._awaits_purge:
            self._purge_step()
            return []
        if self._prepared is not None and not self._prepared.is_prefix_of(entries):
            self._discard_prepared()
        staged, self._prepared = self._prepared or self._new_staged(), None
        try:
            if unstaged := entries[len(staged.entries) :]:
                self._extend(staged, unstaged)
            if self._may_pause and staged.history.is_large and self._pauses < LARGE_ENTRY_PAUSES:
                self._pause(staged)
                return []
            staged.history.complete()
            applied = staged.applied
            if staged.history.released_revision:
                self._prepare_release(staged)
            self._store_changes(staged, applied)
        except PurgeNeededError:
            self._sessions.undo()
            self._awaits_purge = True
            return [] if self._may_pause else self._apply_after_purge(entries)
        except BaseException:
            self._sessions.undo()
            raise
        self._accept(staged, applied)
        self.work_bytes += staged.payload_bytes + staged.history.work_bytes + staged.purged_bytes
        self._pauses = 0
        return staged.outcomes

    def _prepare_release(self, staged: StagedEntries) -> None:
        """Leave no stub in memory whose body the staged entries delete."""
        revision = staged.history.released_revision
        self.recent.read_values_through(revision)  # Watchers may not have received them yet.
        for changes, _ in staged.history.recent:
            if changes[0][CHANGE_REVISION] <= revision:
                self.recent.read_values(changes)

    def _apply_after_purge(self, entries: Sequence[AppliedEntry]) -> list[BatchOutcome | None]:
        while self._awaits_purge:
            self._purge_step()
        return self.apply(entries)

    def purge(self) -> bool:
        """Do a few milliseconds of work on the ``revocations``; return False if none is possible.

        This has no visible effect, except that it discards prepared entries.
        """
        if not self.revocations or self._pauses:
            return False
        self._purge_step()
        return True

    def _purge_step(self) -> None:
        self.flush()  # The store must never have a purge without the entry that caused it.
        session, revocation = next(iter(self.revocations.items()))
        changes, size_bytes, remaining = next_purge_step(self._store, session, revocation)
        self._store.write(changes)
        self.work_bytes += size_bytes
        self.purge_steps += 1
        if remaining is None:
            del self.revocations[session]
            self._awaits_purge &= bool(self.revocations)
        else:
            self.revocations[session] = remaining

    def _pause(self, staged: StagedEntries) -> None:
        """Keep the staged entries for the next call. They are not visible until then."""
        self._pauses += 1
        if self._pauses == LARGE_ENTRY_PAUSES:
            staged.history.complete()
        self._prepared = staged

    def _extend(self, staged: StagedEntries, entries: Sequence[AppliedEntry]) -> None:
        for entry in entries:
            if staged.entries and self._is_full(staged.history):
                return
            staged.append(entry)

    def _is_full(self, history: StagedHistory) -> bool:
        """Return whether the next entry must wait for another call."""
        if history.work_bytes > self._max_apply_bytes:
            return True
        # After a revocation, the next entry may have to await the purge.
        return self._may_pause and (history.is_large or history.revoked_at > 0)

    def _new_staged(self) -> StagedEntries:
        grace, has_more = self._grace, self.has_more_to_expire
        expiry_state = self._idempotency_keys, self._ttl_queue, grace, has_more, self.revocations
        store, applied = self._store, self._applied
        return self._staged_type(store, applied, self._origins, self._sessions, expiry_state)

    def _discard_prepared(self) -> None:
        """Discard the prepared entries. Only the sessions need an undo."""
        if self._pauses:  # the work restarts only once, so that it always finishes
            self._pauses = LARGE_ENTRY_PAUSES
        if self._prepared is not None:
            self._prepared = None
            self._sessions.undo()

    def flush(self) -> None:
        """Write all buffered changes to the store. Call this before other code reads the store."""
        self._discard_prepared()
        if self._stored_index != self.applied_index:
            self._write(self._applied, self._origins)

    def _store_changes(self, staged: StagedEntries, applied: AppliedState) -> None:
        """Buffer the changes, or write them with the earlier ones if the buffer is full."""
        may_buffer = applied.last_index - self._stored_index < self._entries_per_write
        # A new protocol can make the store wait for its disk once. That has just synced the entry.
        may_buffer &= staged.configuration is None
        # Replaced records may be written again, as history.
        size_bytes = applied.written_bytes - self._applied.written_bytes + staged.payload_bytes
        if may_buffer and self._store.add(staged.changes, size_bytes + staged.purged_bytes):
            self._sessions.commit()
        else:
            self._write(applied, staged.origins, staged.changes)

    def _write(
        self, applied: AppliedState, origins: dict[int, Origin], changes: Changes = NO_CHANGES
    ) -> None:
        """Atomically write the buffered and new changes, sessions, origins and applied state."""
        applied_records = {records.APPLIED_KEY: records.encode_applied(applied)}
        if applied.revision - applied.expiring_since >= skip_index.MIN_SPAN_REVISIONS:
            span = skip_index.encode_span(applied.expiring_since, applied.revision)
            applied_records[skip_index.OPEN_SPAN_KEY] = span
        applied_records |= origin_records(origins, self._stored_index)
        self._store.write({**changes, **self._sessions.changes(), **applied_records})
        self._sessions.mark_stored(applied.last_index)
        self._stored_index = applied.last_index

    def _accept(self, staged: StagedEntries, applied: AppliedState) -> None:
        """Update the in-memory state from staged entries that the store has accepted."""
        history = staged.history
        for index, digest in staged.digests:
            self._digests[index % MAX_DIGESTS] = (index, digest)
        if not self.revision:
            self.recent.since = applied.revision and history.first_revision
        if history.was_bumped:
            self.recent.reset(applied.revision)
        else:
            if history.revoked_at:
                self.recent.reset(history.revoked_at)
            memory_only = applied.compacted == applied.revision
            self.recent.add(history.recent, memory_only=memory_only)
        for session, earlier_changes in history.revoked:
            self.counts.update(earlier_changes)
            self.counts.forget(*attached_span(self._store, session))
        self.counts.update(history.recent)
        if self.listeners:
            self._notify_listeners(history)
        self._set_applied(applied)
        self._idempotency_keys = staged.idempotency_summary
        self._grace, self._origins = staged.grace, staged.origins
        self._ttl_queue = staged.ttl_queue
        if staged.revocations is not self.revocations:
            self.revocations.update(staged.revocations)
        if staged.access_version is not None:
            self._accept_access(staged.access_version, staged.changes)
        self.has_more_to_expire = staged.has_more_to_expire
        if staged.configuration is not None:
            self.configuration_index, self.configuration = staged.configuration

    def _accept_access(self, version: int, changes: Changes) -> None:
        self.access_version = version
        if self._access is not None:
            self._access = updated_access_records(self._access, changes)

    def _notify_listeners(self, history: StagedHistory) -> None:
        if history.was_bumped or history.revoked_at:
            self.listeners.clear()
        for changes, _ in history.recent:
            if len(changes) > MAX_NOTIFIED_CHANGES:
                self.listeners.clear()
            for listener in tuple(self.listeners):
                listener.on_changes(changes)

    def _set_applied(self, applied: AppliedState) -> None:
        self._applied = applied
        self.applied_index, self.applied_term, self.digest = applied[:3]
        self.clock_ms = applied.clock_ms
        self.time_us, self.time_clock_ms = applied.time_us, applied.time_clock_ms
        self.revision, self.compacted = applied.revision, applied.compacted


def _load_origins(store: StateStore) -> dict[int, Origin]:
    """Read the origins, least recently applied first."""
    start = len(records.ORIGIN_PREFIX)
    loaded = [
        (int.from_bytes(key[start:], "big"), records.decode_origin(record))
        for key, record in store.iterate(records.ORIGIN_PREFIX)
    ]
    return dict(sorted(loaded, key=lambda item: item[ITEM_RECORD].entry_index))
