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
  one revision. The session tracks their count and size, and limits both to what one command may
  delete.

Expiry runs before an entry's commands and does a bounded amount of work; the rest waits for the
next entry. Time is rounded to whole seconds (``EXPIRY_INTERVAL_MS``), so that many keys share one
log entry.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, NamedTuple

from anchor.fsm.commands import Impossible, Status, session_id
from anchor.fsm.encoding.records import (
    HEADER_WITH_REVISIONS_BYTES,
    HELD_PREFIX,
    KEY_PREFIX,
    TIMED_PREFIX,
    Ending,
    ending_of,
    ends,
    session_of,
)
from anchor.fsm.encoding.session_records import Held

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from anchor.fsm.apply.context import EntryContext
    from anchor.fsm.apply.kv import ValuesDraft
    from anchor.fsm.apply.sessions import Sessions
    from anchor.fsm.commands import CloseSession, Ends, ResultFields, SessionResult, Write
    from anchor.fsm.store import StateStore

MOST_HELD = Held(10_000, 16 << 20)
"""The limit for the keys of one session, which are all deleted by one command."""

MOST_AT_ONCE = Held(250, 1 << 20)
"""The work per entry, which takes a few milliseconds. One larger session may exceed it."""

NEVER_MS = 2**63
_TIME_END = len(TIMED_PREFIX) + 8
_MARK = b"\x01"


class Line(NamedTuple):
    """Cached bounds on the head of the TTL queue, which avoid reading the store."""

    none_ends_before_ms: int
    # No queue entry precedes this key. Seeking to it skips RocksDB tombstones, which are slow.
    begins_at: bytes = b""

    @classmethod
    def load(cls, store: StateStore) -> Line:
        """Read the head of the queue from the store."""
        first = next(iter(store.iterate(TIMED_PREFIX)), None)
        return cls(NEVER_MS if first is None else _time_of(first[0]))


class Places:
    """Stages changes to the TTL queue and to the index of keys by session."""

    def __init__(self, line: Line, changes: dict[bytes, bytes | None], sessions: Sessions) -> None:
        self.none_ends_before_ms, self.begins_at = line
        self._changes = changes
        self._sessions = sessions

    @property
    def line(self) -> Line:
        """The current bounds on the head of the TTL queue."""
        return Line(self.none_ends_before_ms, self.begins_at)

    def enter(self, stored_key: bytes, ending: Ending, size_bytes: int) -> None:
        """Index an expiring key whose record has ``size_bytes``."""
        if ending.ttl_ms:
            self._changes[_timed_key(ending.due_ms, stored_key)] = _MARK
            self.none_ends_before_ms = min(self.none_ends_before_ms, ending.due_ms)
        else:
            self._changes[HELD_PREFIX + ending.session + stored_key] = _MARK
            self._sessions.hold(ending.session, 1, size_bytes)

    def leave(self, stored_key: bytes, record: bytes) -> None:
        """Remove the index entry for this record of a key."""
        ending = ending_of(record)
        if ending.ttl_ms:
            self._changes[_timed_key(ending.due_ms, stored_key)] = None
        else:
            self._changes[HELD_PREFIX + ending.session + stored_key] = None
            self._sessions.hold(ending.session, -1, -len(record))

    def leave_many(self, records: Mapping[bytes, bytes]) -> None:
        """Like ``remove`` for each stored key, but update each session only once."""
        sizes: dict[bytes, list[int]] = {}
        for stored_key, record in records.items():
            if session := session_of(record):
                self._changes[HELD_PREFIX + session + stored_key] = None
                sizes.setdefault(session, []).append(len(record))
            else:
                self.leave(stored_key, record)
        for session, each in sizes.items():
            self._sessions.hold(session, -len(each), -sum(each))

    def change(self, stored_key: bytes, previous: bytes | None, record: bytes) -> None:
        """Replace a key's index entry, unless it is unchanged. ``record`` must be expiring."""
        ending = ending_of(record)
        if previous is not None and ends(previous):
            before = ending_of(previous)
            if ending.session and ending.session == before.session:
                self._sessions.hold(ending.session, 0, len(record) - len(previous))
                return
            if ending.ttl_ms and ending.due_ms == before.due_ms:
                return
            self.leave(stored_key, previous)
        self.enter(stored_key, ending, len(record))


class KeysThatEnd:
    """Writes and expires keys that have a TTL or a session."""

    def __init__(self, values: ValuesDraft, sessions: Sessions) -> None:
        self._values = values
        self._sessions = sessions

    def write(self, write: Write, context: EntryContext) -> ResultFields:
        """Put an expiring key, if its condition holds and its session exists and can take it."""
        key, value, condition, _, by = write
        assert value is not None  # noqa: S101 - only a put has a lifetime
        by = self._sessions.with_whole_id(by)
        assert by is not None  # noqa: S101
        if why := self.refusal([(key, len(value), by)]):
            return Status.IMPOSSIBLE << 1, 0, 0, why, self._values.revision, b""
        return self._values.write_ending((key, value, condition, None), by, context)

    def refusal(self, wanted: Iterable[tuple[bytes, int, Ends]]) -> Impossible | None:
        """Return why these (key, value size, lifetime) puts must be aborted, or None."""
        more: dict[bytes, Held] = {}
        for key, value_bytes, by in wanted:
            if not self._values.revision:  # leaders never propose this without revisions
                return Impossible.NO_SESSION
            if not by.session:
                continue
            keys, size_bytes = more.get(by.session) or self._sessions.held_by(by.session) or (-1, 0)
            if keys < 0:
                return Impossible.NO_SESSION
            record = self._values.record(KEY_PREFIX + key)
            size_bytes += HEADER_WITH_REVISIONS_BYTES + len(by.session) + value_bytes
            if record is not None and ends(record) and ending_of(record).session == by.session:
                keys, size_bytes = keys - 1, size_bytes - len(record)
            more[by.session] = Held(keys + 1, size_bytes)
        if any(
            held.keys > MOST_HELD.keys or held.size_bytes > MOST_HELD.size_bytes
            for held in more.values()
        ):
            return Impossible.SESSION_FULL
        return None

    def close(self, command: CloseSession, context: EntryContext) -> SessionResult:
        """Close a session and delete its keys."""
        self._end_keys_of([session_id(*command)], context)
        return self._sessions.close(command, context)

    # ----------------------------------------------------------------- expiry

    def end(self, due_ms: int, context: EntryContext) -> bool:
        """Expire a bounded part of what is due by ``due_ms``. Return True if more may remain."""
        due = self._sessions.due(due_ms, context.grace, MOST_AT_ONCE)
        if due:
            self._end_keys_of(due, context)
            for called in due:
                self._sessions.end(called, context)
        if due_ms >= self._values.line.none_ends_before_ms:
            self._end_timed(due_ms, context)
        first_ms = min(self._sessions.none_ends_before_ms, self._values.line.none_ends_before_ms)
        return first_ms <= due_ms

    def _end_timed(self, due_ms: int, context: EntryContext) -> None:
        """Process a bounded number of due entries of the TTL queue."""
        places, most = self._values.places, MOST_AT_ONCE
        places.none_ends_before_ms = NEVER_MS
        in_line = self._values.iterate(TIMED_PREFIX, places.begins_at)
        places.begins_at = _timed_key(due_ms, b"")  # all later insertions sort after this
        size_bytes = 0
        for place, (timed_key, _) in enumerate(list(islice(in_line, most.keys + 1))):
            time_ms = _time_of(timed_key)
            if time_ms > due_ms or place == most.keys or size_bytes >= most.size_bytes:
                places.none_ends_before_ms = min(places.none_ends_before_ms, time_ms)
                places.begins_at = min(places.begins_at, timed_key)
                return
            size_bytes += self._look_at(timed_key, due_ms, context)

    def _look_at(self, timed_key: bytes, due_ms: int, context: EntryContext) -> int:
        """Delete or requeue the key of a due queue entry. Return the size of its record."""
        stored_key = timed_key[_TIME_END:]
        record = self._values.record(stored_key) or b""
        ending = ending_of(record)
        end_ms = context.grace.expiry_ms(ending.since_ms, ending.ttl_ms)
        if end_ms > due_ms:
            self._values.put_off(stored_key, record, ending._replace(due_ms=end_ms), context)
        else:
            self._values.changes[timed_key] = None
            self._values.end(stored_key, record, context)
        return len(record)

    def _end_keys_of(self, sessions: Sequence[bytes], context: EntryContext) -> None:
        """Delete the keys attached to these sessions, at one revision per session."""
        holding = [
            (called, held.keys)
            for called in sessions
            if (held := self._sessions.held_by(called)) is not None and held.keys
        ]
        if not holding:
            return
        values = self._values
        iterate = values.iterate_parts(HELD_PREFIX, len(HELD_PREFIX) + len(holding[0][0]))
        for called, count in holding:
            prefix = HELD_PREFIX + called
            held_keys = [key for key, _ in islice(iterate(prefix), count)]
            values.changes.update(dict.fromkeys(held_keys))
            values.begin_together()
            values.end_many([key[len(prefix) :] for key in held_keys], context)
            values.end_together()


def ending_by(by: Ends, previous: bytes | None, clock_ms: int) -> Ending:
    """Return the expiry of a key that is written now and replaces the record ``previous``."""
    if by.session:
        return Ending(session=by.session)
    end_ms = due_ms = clock_ms + by.ttl_ms
    if previous is not None and ends(previous):
        due_ms = ending_of(previous).due_ms or end_ms
    return Ending(by.ttl_ms, clock_ms, min(due_ms, end_ms))


def _timed_key(due_ms: int, stored_key: bytes) -> bytes:
    return TIMED_PREFIX + due_ms.to_bytes(8, "big") + stored_key


def _time_of(timed_key: bytes) -> int:
    return int.from_bytes(timed_key[len(TIMED_PREFIX) : _TIME_END], "big")
