"""Expires keys that have a TTL or are attached to a session (lease).

Theory of operation
===================

Expiry state is kept only in the store, so it is bounded only by disk space. A key's record says how
it expires, and a small index record finds the key when the time comes.

- Keys with a TTL are in a queue ordered by due time (prefix ``t``). Rewriting a key leaves its
  queue entry alone, so a renewal costs one plain write. When the entry is due, the key is checked.
  If it was rewritten or an election has extended it, it is requeued; otherwise it is deleted, at a
  revision of its own. The due time is thus never later than the expiry time. The key's record
  includes the due time, so that a delete can remove the queue entry.
- Keys attached to a session are indexed under its ID (prefix ``l``) and are deleted together, at
  one revision. The session tracks their count and size. If they are too much for one step, they
  are hidden at once and purged later (:mod:`anchor.fsm.mvcc.revocations`).

Expiry runs before an entry's commands and does a bounded amount of work; the rest waits for the
next entry. Time is rounded to whole seconds (``EXPIRY_INTERVAL_MS``), so that many keys share one
log entry.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING

from anchor.fsm.apply.context import NEVER_MS
from anchor.fsm.apply.expiry_index import due_time_of, stored_key_of, ttl_queue_key
from anchor.fsm.commands import SESSION_ID_BYTES, AbortReason, Status, session_id
from anchor.fsm.encoding.records import (
    ATTACHED_PREFIX,
    HEADER_WITH_REVISIONS_BYTES,
    KEY_PREFIX,
    TTL_QUEUE_PREFIX,
    expiry_of,
    session_of,
)
from anchor.fsm.encoding.session_records import AttachedKeys

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from anchor.fsm.apply.context import EntryContext
    from anchor.fsm.apply.history import StagedHistory
    from anchor.fsm.apply.kv import StagedKv
    from anchor.fsm.apply.sessions import Sessions
    from anchor.fsm.commands import CloseSession, ResultFields, SessionResult, Write
    from anchor.fsm.write_options import Lifetime

MAX_ATTACHED = AttachedKeys(10_000, 16 << 20)
"""The limit for the keys of one session before protocol 5, which deletes them all in one step."""

MAX_DELETED_AT_ONCE = AttachedKeys(1000, 2 << 20)
"""The keys of a larger session are purged in steps. Changing this needs a new protocol."""

MAX_DELETED_WITHOUT_HISTORY = MAX_ATTACHED
"""That limit while no history is kept. Watchers can then get only what is deleted at once."""

MAX_EXPIRED_PER_ENTRY = AttachedKeys(250, 1 << 20)
"""The work per entry, which takes a few milliseconds. One larger session may exceed it."""


class ExpiringKeys:
    """Writes and expires keys that have a TTL or a session."""

    def __init__(self, kv: StagedKv, history: StagedHistory, sessions: Sessions) -> None:
        self._kv = kv
        self._history = history
        self._sessions = sessions

    def write(self, write: Write, context: EntryContext) -> ResultFields:
        """Put an expiring key, if its condition holds and its session exists and can take it."""
        key, value, condition, _, lifetime = write
        assert value is not None  # noqa: S101 - only a put has a lifetime
        lifetime = self._sessions.with_full_id(lifetime)
        assert lifetime is not None  # noqa: S101
        if reason := self.abort_reason([(key, len(value), lifetime)], context):
            return Status.ABORTED << 1, 0, 0, reason, self._kv.revision, b""
        kv, stored_key = self._kv, KEY_PREFIX + key
        return kv.replace(stored_key, kv.record(stored_key), value, condition, context, lifetime)

    def abort_reason(
        self, puts: Iterable[tuple[bytes, int, Lifetime]], context: EntryContext
    ) -> AbortReason | None:
        """Return why these (key, value size, lifetime) puts must be aborted, or None."""
        totals: dict[bytes, AttachedKeys] = {}
        for key, value_bytes, lifetime in puts:
            if not self._kv.revision:  # leaders never propose this without revisions
                return AbortReason.NO_SESSION
            if not lifetime.session:
                continue
            attached = totals.get(lifetime.session) or self._sessions.attached_to(lifetime.session)
            if attached is None:
                return AbortReason.NO_SESSION
            if context.grace.has_protocol_5:  # Its sessions have no size limit.
                continue
            keys, size_bytes = attached
            record = self._kv.record(KEY_PREFIX + key)
            size_bytes += HEADER_WITH_REVISIONS_BYTES + len(lifetime.session) + value_bytes
            if record is not None and session_of(record) == lifetime.session:
                keys, size_bytes = keys - 1, size_bytes - len(record)
            totals[lifetime.session] = AttachedKeys(keys + 1, size_bytes)
        if totals and any(_exceeds(attached, MAX_ATTACHED) for attached in totals.values()):
            return AbortReason.SESSION_FULL
        return None

    def close(self, command: CloseSession, context: EntryContext) -> SessionResult:
        """Close a session and delete its keys."""
        self._delete_attached_keys([session_id(*command)], context)
        return self._sessions.close(command, context)

    def expire(self, due_ms: int, context: EntryContext) -> bool:
        """Expire a bounded part of what is due by ``due_ms``. Return True if more may remain."""
        due = self._sessions.due(due_ms, context.grace, MAX_EXPIRED_PER_ENTRY)
        if due:
            self._end_sessions(due, context)
        if due_ms >= self._kv.ttl_queue.earliest_expiry_ms:
            self._expire_ttl_keys(due_ms, context)
        first_ms = min(self._sessions.earliest_expiry_ms, self._kv.ttl_queue.earliest_expiry_ms)
        return first_ms <= due_ms

    def _end_sessions(self, sessions: Sequence[bytes], context: EntryContext) -> None:
        self._delete_attached_keys(sessions, context)
        for full_id in sessions:
            self._sessions.remove(full_id, context)

    def _expire_ttl_keys(self, due_ms: int, context: EntryContext) -> None:
        """Process a bounded number of due entries of the TTL queue."""
        expiry_index, limit = self._kv.expiry_index, MAX_EXPIRED_PER_ENTRY
        expiry_index.earliest_expiry_ms = NEVER_MS
        queue = self._kv.iterate(TTL_QUEUE_PREFIX, expiry_index.start_key)
        expiry_index.start_key = ttl_queue_key(due_ms, b"")  # all later insertions sort after this
        size_bytes = 0
        for position, (queue_key, _) in enumerate(list(islice(queue, limit.keys + 1))):
            time_ms = due_time_of(queue_key)
            if time_ms > due_ms or position == limit.keys or size_bytes >= limit.size_bytes:
                expiry_index.earliest_expiry_ms = min(expiry_index.earliest_expiry_ms, time_ms)
                expiry_index.start_key = min(expiry_index.start_key, queue_key)
                return
            size_bytes += self._expire_or_requeue(queue_key, due_ms, context)

    def _expire_or_requeue(self, queue_key: bytes, due_ms: int, context: EntryContext) -> int:
        """Delete or requeue the key of a due queue entry. Return the size of its record."""
        stored_key = stored_key_of(queue_key)
        record = self._kv.record(stored_key) or b""
        expiry = expiry_of(record)
        expires_at_ms = context.grace.expiry_ms(expiry.since_ms, expiry.ttl_ms)
        if expires_at_ms > due_ms:
            self._kv.requeue(stored_key, record, expiry._replace(due_ms=expires_at_ms), context)
        else:
            self._kv.changes[queue_key] = None
            self._kv.delete_expired(stored_key, record, context)
        return len(record)

    def _delete_attached_keys(self, sessions: Sequence[bytes], context: EntryContext) -> None:
        """Delete the keys attached to these sessions, at one revision per session."""
        totals = [
            (full_id, attached)
            for full_id in sessions
            if (attached := self._sessions.attached_to(full_id)) is not None and attached.keys
        ]
        if not totals:
            return
        kv = self._kv
        iterate = kv.iterate_parts(ATTACHED_PREFIX, len(ATTACHED_PREFIX) + SESSION_ID_BYTES)
        limit = MAX_DELETED_AT_ONCE if context.keeps_history else MAX_DELETED_WITHOUT_HISTORY
        for full_id, attached in totals:
            if context.grace.has_protocol_5 and _exceeds(attached, limit):
                self._history.add_revocation(full_id, attached.size_bytes, context)
                continue
            prefix = ATTACHED_PREFIX + full_id
            index_keys = [key for key, _ in islice(iterate(prefix), attached.keys)]
            kv.changes.update(dict.fromkeys(index_keys))
            kv.begin_shared_revision()
            kv.delete_expired_many([key[len(prefix) :] for key in index_keys], context)
            kv.end_shared_revision()


def _exceeds(attached: AttachedKeys, limit: AttachedKeys) -> bool:
    return attached.keys > limit.keys or attached.size_bytes > limit.size_bytes
