"""Client sessions (etcd's leases): expiry and exactly-once writes (thesis §6.3).

A session's sequence numbers are consecutive, so its cached results are those of the last few
numbers, in order.

A session expires when it has been unused for its TTL by the state machine's clock, plus any grace
period after an election (:mod:`anchor.fsm.apply.lease_grace`). At the session limit, the least
recently used session without attached keys is evicted. Recency is the index of the last entry that
used it, with ties broken by the lowest ID, so all members evict the same one.

A session's number is derived from its position in the log, unless the client chooses one. Live
sessions have distinct numbers: a request for a number in use fails, and a derived number that is in
use is incremented until it is free. The number is not secret. It suffices to renew the session,
close it and attach keys to it, but sequenced writes need the full ID, which includes a random
token.

All sessions are in memory and are modified in place while entries are staged. An undo log restores
them if the entries are discarded. Their records are written to the store together with all other
changes.

Two heaps order the sessions by expiry and by last use. They are not updated on each use, which is
frequent. A heap entry may therefore be too early but never too late, and is corrected when it
reaches the top. The first correct entry is the same on all members, whatever else their heaps
contain.
"""

from __future__ import annotations

from heapq import heapify, heappop, heappush
from typing import TYPE_CHECKING, TypeVar

from anchor.fsm.apply.lease_grace import NO_GRACE, Grace
from anchor.fsm.commands import (
    ANY_TOKEN,
    NUMBER_BYTES,
    PLACE_BITS,
    SESSION_ID_BYTES,
    CloseSession,
    Ends,
    KeepAlive,
    OpenSession,
    SessionResult,
    Status,
    session_id,
)
from anchor.fsm.encoding.cached_results import ANSWER_FIELDS, refusal, replay
from anchor.fsm.encoding.records import SESSION_PREFIX
from anchor.fsm.encoding.session_records import (
    ANSWERS_KEPT,
    NOTHING,
    Held,
    KnownSession,
    Session,
    SessionFields,
    decode,
    encode,
    held_by,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from anchor.fsm.apply.context import EntryContext
    from anchor.fsm.commands import InSession, ResultFields

NEVER_MS = 2**63
_ANY_TOKEN = ANY_TOKEN.to_bytes(SESSION_ID_BYTES - NUMBER_BYTES, "big")

Fields = TypeVar("Fields", SessionFields, Held)

Asked = TypeVar("Asked")
"""A request that is applied exactly once: a write or a transaction."""


class Sessions:
    """All sessions, by full ID."""

    def __init__(self, records: Iterable[tuple[bytes, bytes]], stored_index: int) -> None:
        """Load the session records of a store that has applied ``stored_index``."""
        start = len(SESSION_PREFIX)
        self._known: dict[bytes, SessionFields] = {}
        self._held: dict[bytes, Held] = {}  # only sessions that have attached keys
        for key, record in records:
            self._known[key[start:]] = decode(record)
            if (held := held_by(record)).keys:
                self._held[key[start:]] = held
        self._ids = {called[:NUMBER_BYTES]: called for called in self._known}  # by session number
        # The undo logs: the ID and previous value for each staged change, in order.
        self._before: list[tuple[bytes, SessionFields | None]] = []
        self._held_before: list[tuple[bytes, Held | None]] = []
        self._put_off: list[tuple[int, bytes]] = []  # expiry heap entries that were corrected
        # Sessions that may have changed since ``_stored_index``. A session that was used after that
        # index is already listed, so repeated writes do not add it again.
        self._unstored: list[bytes] = []
        self._stored_index = stored_index
        # Heaps by expiry time and by the index of last use. The second may omit sessions with
        # attached keys.
        self._ends: list[tuple[int, bytes]] = []
        self._uses: list[tuple[int, bytes]] = []
        self._order()
        self.count = len(self._known)  # excludes staged changes

    # ----------------------------------------------------------------- commands

    def write(
        self,
        write: Asked,
        once: InSession,
        do: Callable[[Asked, EntryContext], ResultFields],
        context: EntryContext,
    ) -> ResultFields:
        """Execute the session's next write. For any other, return the cached result or an error.

        Every write in a session runs this, so it avoids function calls.
        """
        called, sequence, kept, fingerprint = once
        known = self._known
        session = known.get(called)
        if session is None:
            return refusal(Status.NO_SESSION)
        if sequence != session[4] + 1:
            return _out_of_order(session, sequence, fingerprint)
        did = do(write, context)
        earlier = () if kept == 1 else _earlier(session, kept)
        self._before.append((called, session))
        if session[2] <= self._stored_index:
            self._unstored.append(called)
        known[called] = (
            session[0],
            context.clock_ms,
            context.index,
            session[3],
            sequence,
            fingerprint,
            did,
            earlier,
        )
        return did

    def open(self, command: OpenSession, place: int, context: EntryContext) -> SessionResult:
        """Create a session, evicting others at the limit.

        ``position`` is its index in the batch.
        """
        ttl_ms, token, most, number, owner = command
        most = max(1, most)
        if self.id_of(number) is not None:
            return SessionResult(number, 0, Status.REUSED)
        if len(self._held) >= most:
            return SessionResult(0, 0, Status.IMPOSSIBLE)
        while len(self._known) >= most:
            self.end(self._unused_for_longest(), context)
        if not number:
            number = (context.index << PLACE_BITS) + place
            while self.id_of(number) is not None:
                number += 1
        called = session_id(number, token)
        self._ids[called[:NUMBER_BYTES]] = called
        session = Session(ttl_ms, context.clock_ms, context.index, owner)
        self._use(called, session, context)
        self._line_up(called, session)
        return SessionResult(number, ttl_ms)

    def keep_alive(self, command: KeepAlive, context: EntryContext) -> SessionResult:
        """Restart a session's TTL."""
        called = session_id(*command)
        session = self._known.get(called)
        if session is None:
            return SessionResult(command.session, 0, Status.NO_SESSION)
        used = Session._make(session)._replace(used_ms=context.clock_ms, used_at=context.index)
        self._use(called, used, context)
        return SessionResult(command.session, used.ttl_ms)

    def close(self, command: CloseSession, context: EntryContext) -> SessionResult:
        """Close a session whose keys have been deleted."""
        called = session_id(*command)
        if called not in self._known:
            return SessionResult(command.session, 0, Status.NO_SESSION)
        self.end(called, context)
        return SessionResult(command.session, 0)

    def due(self, due_ms: int, grace: Grace, most: Held | None = None) -> list[bytes]:
        """Return the sorted IDs of sessions that expire by ``due_ms``.

        The caller must ``remove`` them.

        With a ``limit``, it takes the earliest sessions until their attached keys reach the limit,
        which the last one may exceed. Each session also counts as one key.
        """
        ends, due, keys, size_bytes = self._ends, set[bytes](), 0, 0
        while ends and ends[0][0] <= due_ms:
            if most is not None and (keys >= most.keys or size_bytes >= most.size_bytes):
                break
            said = said_ms, called = heappop(ends)
            session = self._known.get(called)
            if session is None or called in due:
                continue
            end_ms = _end_ms(session, grace)
            if end_ms > said_ms:
                self._put_off.append(said)
                heappush(ends, (end_ms, called))
                continue
            due.add(called)
            held = self._held.get(called, NOTHING)
            keys, size_bytes = keys + held.keys + 1, size_bytes + held.size_bytes
        return sorted(due)

    def end(self, called: bytes, context: EntryContext) -> None:
        """Remove a session whose keys have been deleted."""
        self._change(called, self._known.pop(called))
        del self._ids[called[:NUMBER_BYTES]]
        if called in self._held:
            self._held_before.append((called, self._held.pop(called)))
        context.trace.append(b"e%b " % called)

    def _unused_for_longest(self) -> bytes:
        """Return the session to evict. At least one must have no attached keys."""
        known, uses = self._known, self._uses
        while True:
            said, called = heappop(uses)
            if called not in known or called in self._held:
                continue
            used_at = known[called][2]
            if used_at == said:
                return called
            heappush(uses, (used_at, called))

    # ----------------------------------------------------------------- lookup by number

    def id_of(self, number: int) -> bytes | None:
        """Return the full ID of the session with this number, or None."""
        return self._ids.get(number.to_bytes(NUMBER_BYTES, "big"))

    def with_token(self, command: KeepAlive | CloseSession) -> KeepAlive | CloseSession:
        """Fill in the token of a command that names its session only by number."""
        called = self.id_of(command.session)
        if called is None:
            return command
        return command._replace(token=int.from_bytes(called[NUMBER_BYTES:], "big"))

    def with_whole_id(self, ends: Ends | None) -> Ends | None:
        """Fill in the token of a lifetime that names its session only by number."""
        if ends is None or ends.session[NUMBER_BYTES:] != _ANY_TOKEN:
            return ends
        return Ends(session=self._ids.get(ends.session[:NUMBER_BYTES], ends.session))

    # ----------------------------------------------------------------- attached keys

    def held_by(self, called: bytes) -> Held | None:
        """Return the count and size of a session's keys, or None if the session does not exist."""
        return self._held.get(called, NOTHING) if called in self._known else None

    def hold(self, called: bytes, keys: int, size_bytes: int) -> None:
        """Add to the count and size of a session's keys. The amounts may be negative."""
        before = self._held.get(called)
        self._held_before.append((called, before))
        self._unstored.append(called)
        had = before or NOTHING
        if had.keys + keys:
            self._held[called] = Held(had.keys + keys, had.size_bytes + size_bytes)
        else:
            del self._held[called]
            self._line_up(called, self._known[called])

    # ----------------------------------------------------------------- heaps

    def _line_up(self, called: bytes, session: SessionFields) -> None:
        """Add a session to both heaps, and rebuild them if most of their entries are stale."""
        heappush(self._ends, (_end_ms(session, NO_GRACE), called))
        heappush(self._uses, (session[2], called))
        if max(len(self._ends), len(self._uses)) > 2 * len(self._known) + 100:
            self._order()

    def _order(self) -> None:
        """Rebuild both heaps without stale entries."""
        self._ends = [
            (_end_ms(session, NO_GRACE), called) for called, session in self._known.items()
        ]
        self._uses = [(session[2], called) for called, session in self._known.items()]
        heapify(self._ends)
        heapify(self._uses)

    @property
    def none_ends_before_ms(self) -> int:
        """A lower bound on the next expiry time."""
        while self._ends and self._ends[0][1] not in self._known:
            heappop(self._ends)
        return self._ends[0][0] if self._ends else NEVER_MS

    def _use(self, called: bytes, session: Session, context: EntryContext) -> None:
        self._change(called, self._known.get(called))
        self._known[called] = session
        context.trace.append(b"u%b " % called)

    def _change(self, called: bytes, before: SessionFields | None) -> None:
        self._before.append((called, before))
        self._unstored.append(called)

    # ----------------------------------------------------------------- queries, undo and storage

    def end_ms(self, called: bytes, grace: Grace) -> int | None:
        """Return when the session expires unless it is used, or None if it does not exist."""
        session = self._known.get(called)
        return None if session is None else _end_ms(session, grace)

    def described(self, called: bytes, grace: Grace) -> KnownSession:
        """Return the public description of an existing session."""
        session = self._known[called]
        return KnownSession(called, session[0], _end_ms(session, grace), session[3])

    def ids(self) -> list[bytes]:
        """Return the IDs of all sessions."""
        return list(self._known)

    def keep_changes(self) -> None:
        """Make the staged changes permanent by clearing the undo logs."""
        if self._before:
            self._before.clear()
            self.count = len(self._known)
        if self._held_before or self._put_off:
            self._held_before.clear()
            self._put_off.clear()

    @property
    def has_changes(self) -> bool:
        """Whether there are staged changes to ``undo``."""
        return bool(self._before or self._held_before or self._put_off)

    def undo(self) -> None:
        """Revert the staged changes."""
        changed = {called for called, _ in (*self._before, *self._held_before)}
        _put_back(self._before, self._known)
        _put_back(self._held_before, self._held)
        for said in self._put_off:
            heappush(self._ends, said)
        self._put_off.clear()
        for called in changed - self._known.keys():
            self._ids.pop(called[:NUMBER_BYTES], None)
        for called in changed & self._known.keys():
            self._ids[called[:NUMBER_BYTES]] = called
            self._line_up(called, self._known[called])

    def changes(self) -> dict[bytes, bytes | None]:
        """Return the records of at least all sessions that changed since ``mark_stored``."""
        found: dict[bytes, bytes | None] = {}
        for called in dict.fromkeys(self._unstored):
            session = self._known.get(called)
            held = self._held.get(called, NOTHING)
            found[SESSION_PREFIX + called] = None if session is None else encode(session, held)
        return found

    def stored(self, index: int) -> None:
        """Record that the store has all sessions as of the entry at ``index``."""
        self.keep_changes()
        self._unstored.clear()
        self._stored_index = index


def _put_back(before: list[tuple[bytes, Fields | None]], known: dict[bytes, Fields]) -> None:
    for called, fields in reversed(before):
        if fields is None:
            known.pop(called, None)
        else:
            known[called] = fields
    before.clear()


def _end_ms(session: SessionFields, grace: Grace) -> int:
    ttl_ms, used_ms, *_ = session
    return grace.expiry_ms(used_ms, ttl_ms)


def _earlier(session: SessionFields, kept: int) -> tuple[int | bytes, ...]:
    """Return the older cached results to retain, so that ``kept`` remain with the new one."""
    *_, sequence, fingerprint, did, earlier = session
    others = min(kept, ANSWERS_KEPT) - 1
    if others < 1 or not sequence:
        return ()
    return (*earlier, fingerprint, *did)[-ANSWER_FIELDS * others :]


def _out_of_order(session: SessionFields, sequence: int, fingerprint: int) -> ResultFields:
    """Return the cached result or the error for a write that is not the next in sequence."""
    *_, last, remembered, did, earlier = session
    if sequence > last:
        return refusal(Status.SEQUENCE_GAP)
    first = ANSWER_FIELDS * (sequence - last) + len(earlier)
    if first < 0 or not sequence:
        return refusal(Status.SEQUENCE_FORGOTTEN)
    answers = (*earlier, remembered, *did)
    answer = answers[first : first + ANSWER_FIELDS]
    return replay(fingerprint, answer)  # type: ignore[arg-type]  # the slice is one CachedResult
