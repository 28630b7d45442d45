"""Client sessions: each write of one is applied once, and keeps its answer (thesis §6.3).

Its sequence numbers follow each other without a gap, so the answers that a session holds are those
of the last few numbers, in order.

A session ends when its ttl has passed, by the state machine's clock, since it was used last. An
election may delay that by a grace period (:mod:`anchor.fsm.apply.lease_grace`). If there are too many, the one
unused for longest ends, of those that hold no keys (:mod:`anchor.fsm.apply.expiry`). Each has the entry
that used it last (``used_at``), so that is the same one on all members; of those that share an
entry, it is the one with the lowest id.

A session's number is its place in the log, which no other ever has; but it may be given any. No two
that there are at the same time have the same: whoever asks for one that is taken gets no session,
and a place whose number was given away already gives the next one that is free. So a session is
known by its number alone, which is no secret: that will do to keep it, to end it and to have keys
end with it, but never to write in it.

All sessions lie in memory. They change while it is worked out what entries do. What each was
before is known until those are applied for good, and put back if they are not. The store gets the
records of those that changed with everything else that it gets.

Which one is next is known by two heaps. Neither is told when a session is used, which happens all
the time: what they say of one may be long ago, but never too late, and is put right when it comes
first. So what is first, and right, is the same on all members, whatever else their heaps hold.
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
"""What is done once: a write, or a transaction."""


class Sessions:
    """All sessions, by their ids."""

    def __init__(self, records: Iterable[tuple[bytes, bytes]], stored_index: int) -> None:
        """Begin with what the store has of them, as of the entry with this index."""
        start = len(SESSION_PREFIX)
        self._known: dict[bytes, SessionFields] = {}
        self._held: dict[bytes, Held] = {}  # by those that hold keys
        for key, record in records:
            self._known[key[start:]] = decode(record)
            if (held := held_by(record)).keys:
                self._held[key[start:]] = held
        self._ids = {called[:NUMBER_BYTES]: called for called in self._known}  # by their numbers
        # All changes that are not for good yet, in order: whose, and what it was before.
        self._before: list[tuple[bytes, SessionFields | None]] = []
        self._held_before: list[tuple[bytes, Held | None]] = []
        self._put_off: list[tuple[int, bytes]] = []  # what the first heap said
        # Those that may have changed since the store had all, as of ``_stored_index``. Most of them
        # are written in again and again: one that was used after that entry is here already.
        self._unstored: list[bytes] = []
        self._stored_index = stored_index
        # The heaps: when each ends, and the entry that used it last. The second may lack those that
        # hold keys.
        self._ends: list[tuple[int, bytes]] = []
        self._uses: list[tuple[int, bytes]] = []
        self._order()
        self.count = len(self._known)  # without the changes that are not for good yet

    # ----------------------------------------------------------------- commands

    def write(
        self,
        write: Asked,
        once: InSession,
        do: Callable[[Asked, EntryContext], ResultFields],
        context: EntryContext,
    ) -> ResultFields:
        """Write if this is the session's next write; else give the first answer, or say why not.

        Nothing is called here that need not be: every write of a session comes this way.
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
        """Let there be one more, and end others if that is too many.

        ``place`` is the command's in its batch.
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
        """Start its ttl anew."""
        called = session_id(*command)
        session = self._known.get(called)
        if session is None:
            return SessionResult(command.session, 0, Status.NO_SESSION)
        used = Session._make(session)._replace(used_ms=context.clock_ms, used_at=context.index)
        self._use(called, used, context)
        return SessionResult(command.session, used.ttl_ms)

    def close(self, command: CloseSession, context: EntryContext) -> SessionResult:
        """Forget it. Its keys have ended."""
        called = session_id(*command)
        if called not in self._known:
            return SessionResult(command.session, 0, Status.NO_SESSION)
        self.end(called, context)
        return SessionResult(command.session, 0)

    def due(self, due_ms: int, grace: Grace, most: Held | None = None) -> list[bytes]:
        """Give those that end by then, which the caller has to ``end``, in the order of their ids.

        They are those that end first, and hold about as much as ``most`` says, or one of them more:
        a session counts as a key too.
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
        """Have it no more. Its keys have ended."""
        self._change(called, self._known.pop(called))
        del self._ids[called[:NUMBER_BYTES]]
        if called in self._held:
            self._held_before.append((called, self._held.pop(called)))
        context.trace.append(b"e%b " % called)

    def _unused_for_longest(self) -> bytes:
        """Find the session that has to make room, where there is one that holds no keys."""
        known, uses = self._known, self._uses
        while True:
            said, called = heappop(uses)
            if called not in known or called in self._held:
                continue
            used_at = known[called][2]
            if used_at == said:
                return called
            heappush(uses, (used_at, called))

    # ----------------------------------------------------------------- known by a number alone

    def id_of(self, number: int) -> bytes | None:
        """Give the id of the session that has this number; None if none has."""
        return self._ids.get(number.to_bytes(NUMBER_BYTES, "big"))

    def with_token(self, command: KeepAlive | CloseSession) -> KeepAlive | CloseSession:
        """Have a command that names a session by its number name it by all of its id."""
        called = self.id_of(command.session)
        if called is None:
            return command
        return command._replace(token=int.from_bytes(called[NUMBER_BYTES:], "big"))

    def with_whole_id(self, ends: Ends | None) -> Ends | None:
        """Do the same for what a key ends by."""
        if ends is None or ends.session[NUMBER_BYTES:] != _ANY_TOKEN:
            return ends
        return Ends(session=self._ids.get(ends.session[:NUMBER_BYTES], ends.session))

    # ----------------------------------------------------------------- keys that end with them

    def held_by(self, called: bytes) -> Held | None:
        """Give what it holds; None if there is no such session."""
        return self._held.get(called, NOTHING) if called in self._known else None

    def hold(self, called: bytes, keys: int, size_bytes: int) -> None:
        """Let it hold so much more, or less."""
        before = self._held.get(called)
        self._held_before.append((called, before))
        self._unstored.append(called)
        had = before or NOTHING
        if had.keys + keys:
            self._held[called] = Held(had.keys + keys, had.size_bytes + size_bytes)
        else:
            del self._held[called]
            self._line_up(called, self._known[called])

    # ----------------------------------------------------------------- which one is next

    def _line_up(self, called: bytes, session: SessionFields) -> None:
        """Have the heaps know of it."""
        heappush(self._ends, (_end_ms(session, NO_GRACE), called))
        heappush(self._uses, (session[2], called))
        if max(len(self._ends), len(self._uses)) > 2 * len(self._known) + 100:
            self._order()

    def _order(self) -> None:
        """Have them know what there is, and nothing else."""
        self._ends = [
            (_end_ms(session, NO_GRACE), called) for called, session in self._known.items()
        ]
        self._uses = [(session[2], called) for called, session in self._known.items()]
        heapify(self._ends)
        heapify(self._uses)

    @property
    def none_ends_before_ms(self) -> int:
        """When the first may end, at the earliest."""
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

    # ----------------------------------------------------------------- calls, and the store

    def end_ms(self, called: bytes, grace: Grace) -> int | None:
        """Give when it will end if nobody uses it; None if it has."""
        session = self._known.get(called)
        return None if session is None else _end_ms(session, grace)

    def described(self, called: bytes, grace: Grace) -> KnownSession:
        """Say how it is."""
        session = self._known[called]
        return KnownSession(called, session[0], _end_ms(session, grace), session[3])

    def ids(self) -> list[bytes]:
        """Give all ids."""
        return list(self._known)

    def keep_changes(self) -> None:
        """What changed since the last call of this, or of ``undo``, is applied for good."""
        if self._before:
            self._before.clear()
            self.count = len(self._known)
        if self._held_before or self._put_off:
            self._held_before.clear()
            self._put_off.clear()

    @property
    def has_changes(self) -> bool:
        """Whether there is anything to ``undo``."""
        return bool(self._before or self._held_before or self._put_off)

    def undo(self) -> None:
        """Have them as they were before those changes."""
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
        """Give the records of all that changed since ``stored``, and perhaps of others."""
        found: dict[bytes, bytes | None] = {}
        for called in dict.fromkeys(self._unstored):
            session = self._known.get(called)
            held = self._held.get(called, NOTHING)
            found[SESSION_PREFIX + called] = None if session is None else encode(session, held)
        return found

    def stored(self, index: int) -> None:
        """The store has them as they are, for good, as of the entry with this index."""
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
    """Give the answers that stay when the next one comes and so many are ``kept`` with it."""
    *_, sequence, fingerprint, did, earlier = session
    others = min(kept, ANSWERS_KEPT) - 1
    if others < 1 or not sequence:
        return ()
    return (*earlier, fingerprint, *did)[-ANSWER_FIELDS * others :]


def _out_of_order(session: SessionFields, sequence: int, fingerprint: int) -> ResultFields:
    """Answer what is not the session's next write."""
    *_, last, remembered, did, earlier = session
    if sequence > last:
        return refusal(Status.SEQUENCE_GAP)
    first = ANSWER_FIELDS * (sequence - last) + len(earlier)
    if first < 0 or not sequence:
        return refusal(Status.SEQUENCE_FORGOTTEN)
    answers = (*earlier, remembered, *did)
    answer = answers[first : first + ANSWER_FIELDS]
    return replay(fingerprint, answer)  # type: ignore[arg-type]  # one of them
