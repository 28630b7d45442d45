"""Keys that end: by themselves, some time after they were written last, or with a session.

Theory of operation
===================

What ends lies in the store alone, so room is all that bounds it. The record of such a key says by
what it ends, and a small record beside it finds the key when that happens.

- Keys that end by themselves stand in line, by time (``t``). To write one again leaves its place as
  it is, so that costs one plain write. When its time comes, the key is looked at: if it was written
  meanwhile, or a term began, it gets a new place; else it ends, with a revision of its own. So the
  place is never later than the end, and the key's record knows it, for whoever deletes the key.
- Keys of a session stand below its id (``l``), and end together, in one revision. The session
  counts them, and what their records take: no more than one command may do at once.

What is due ends before anything else that an entry does, and a bounded number at a time: the rest
waits for the next entry. Time counts in whole seconds here (:data:`EXPIRY_MS`), so that not every
key has an entry of its own.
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
"""By one session: they end together."""

MOST_AT_ONCE = Held(250, 1 << 20)
"""So much ends with one entry, or a single session: that takes some milliseconds."""

NEVER_MS = 2**63
_TIME_END = len(TIMED_PREFIX) + 8
_MARK = b"\x01"


class Line(NamedTuple):
    """What is known of the line without a look into the store."""

    none_ends_before_ms: int
    # Nobody stands before that: where many have left, the store is slow to find the first.
    begins_at: bytes = b""

    @classmethod
    def load(cls, store: StateStore) -> Line:
        """Look for its beginning."""
        first = next(iter(store.iterate(TIMED_PREFIX)), None)
        return cls(NEVER_MS if first is None else _time_of(first[0]))


class Places:
    """Where the keys that end are found, as some entries leave it."""

    def __init__(self, line: Line, changes: dict[bytes, bytes | None], sessions: Sessions) -> None:
        self.none_ends_before_ms, self.begins_at = line
        self._changes = changes
        self._sessions = sessions

    @property
    def line(self) -> Line:
        """What is known now."""
        return Line(self.none_ends_before_ms, self.begins_at)

    def enter(self, stored_key: bytes, ending: Ending, size_bytes: int) -> None:
        """A key has a record that ends so, and takes so much."""
        if ending.ttl_ms:
            self._changes[_timed_key(ending.due_ms, stored_key)] = _MARK
            self.none_ends_before_ms = min(self.none_ends_before_ms, ending.due_ms)
        else:
            self._changes[HELD_PREFIX + ending.session + stored_key] = _MARK
            self._sessions.hold(ending.session, 1, size_bytes)

    def leave(self, stored_key: bytes, record: bytes) -> None:
        """It has this record no more."""
        ending = ending_of(record)
        if ending.ttl_ms:
            self._changes[_timed_key(ending.due_ms, stored_key)] = None
        else:
            self._changes[HELD_PREFIX + ending.session + stored_key] = None
            self._sessions.hold(ending.session, -1, -len(record))

    def leave_many(self, records: Mapping[bytes, bytes]) -> None:
        """Do what ``leave`` does for each stored key, but update each session only once."""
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
        """Do both, or nothing where the place is the same; both records end."""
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
    """Writes them, and ends them."""

    def __init__(self, values: ValuesDraft, sessions: Sessions) -> None:
        self._values = values
        self._sessions = sessions

    def write(self, write: Write, context: EntryContext) -> ResultFields:
        """Write a key that ends, if it is as it shall be, and what it ends with is there."""
        key, value, condition, _, by = write
        assert value is not None  # noqa: S101 - narrows the types: it is a put that says so
        by = self._sessions.with_whole_id(by)
        assert by is not None  # noqa: S101
        if why := self.refusal([(key, len(value), by)]):
            return Status.IMPOSSIBLE << 1, 0, 0, why, self._values.revision, b""
        return self._values.write_ending((key, value, condition, None), by, context)

    def refusal(self, wanted: Iterable[tuple[bytes, int, Ends]]) -> Impossible | None:
        """Say why keys with values of these sizes cannot all end so; None if they can."""
        more: dict[bytes, Held] = {}
        for key, value_bytes, by in wanted:
            if not self._values.revision:  # no leader lets it come to that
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
        """End a session and its keys."""
        self._end_keys_of([session_id(*command)], context)
        return self._sessions.close(command, context)

    # ----------------------------------------------------------------- what is due

    def end(self, due_ms: int, context: EntryContext) -> bool:
        """End what ends by then, or a part of it: True if more may be left."""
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
        """Look at the keys whose time has come, so many at most."""
        places, most = self._values.places, MOST_AT_ONCE
        places.none_ends_before_ms = NEVER_MS
        in_line = self._values.iterate(TIMED_PREFIX, places.begins_at)
        places.begins_at = _timed_key(due_ms, b"")  # whoever comes has a later place
        size_bytes = 0
        for place, (timed_key, _) in enumerate(list(islice(in_line, most.keys + 1))):
            time_ms = _time_of(timed_key)
            if time_ms > due_ms or place == most.keys or size_bytes >= most.size_bytes:
                places.none_ends_before_ms = min(places.none_ends_before_ms, time_ms)
                places.begins_at = min(places.begins_at, timed_key)
                return
            size_bytes += self._look_at(timed_key, due_ms, context)

    def _look_at(self, timed_key: bytes, due_ms: int, context: EntryContext) -> int:
        """End the key that has this place, or give it another; the size of its record."""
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
        """End the keys of sessions that end now, those of each in one revision."""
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
    """Say when a key ends that is written now, in the place of this record."""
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
