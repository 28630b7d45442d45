"""Compares sessions, idempotency keys and conditions with a naive model."""

from __future__ import annotations

from dataclasses import dataclass, field

import pytest
from hypothesis import given
from hypothesis import strategies as st

from anchor.fsm import (
    MAX_CACHED_RESULTS,
    CloseSession,
    Command,
    Condition,
    IdempotencyKey,
    KeepAlive,
    OpenSession,
    Result,
    SessionResult,
    SessionSequence,
    StateMachine,
    Status,
    Write,
    session_id,
)
from anchor.fsm.apply.idempotency import IDEMPOTENCY_TTL_MS
from anchor.raft.entry import Entry
from tests.support.fsm.entries import entry_of
from tests.support.fsm.stores import DictStore

pytestmark = pytest.mark.system

KEYS = st.sampled_from([b"a", b"b"])
VALUES = st.none() | st.sampled_from([b"", b"x"])
CONDITIONS = st.none() | st.builds(
    Condition,
    st.lists(st.integers(1, 12), max_size=2).map(tuple),
    st.booleans(),
    st.booleans(),
)
# Long enough for sessions and keys to expire in a few steps.
STEPS_MS = st.sampled_from([0, 0, 1, 400, 1000, 5000, IDEMPOTENCY_TTL_MS - 1, IDEMPOTENCY_TTL_MS])
TTLS_MS = st.sampled_from([1000, 5000, 2 * IDEMPOTENCY_TTL_MS])


@dataclass
class ModelSession:
    """A session in the model, with its cached results."""

    ttl_ms: int
    used_ms: int
    used_index: int
    results: dict[int, tuple[int, Result]] = field(default_factory=dict)
    last: int = 0


@dataclass
class Model:
    """A naive implementation of the documented behaviour."""

    keys: dict[bytes, Result] = field(default_factory=dict)
    sessions: dict[int, ModelSession] = field(default_factory=dict)
    idempotency_keys: dict[bytes, tuple[int, int, Result]] = field(default_factory=dict)
    clock_ms: int = 0
    grace_ms: int = 0
    term: int = 0
    index: int = 0

    def apply(self, term: int, clock_ms: int, commands: list[Command]) -> list[object]:
        """Apply one entry."""
        self.index += 1
        if term != self.term:
            self.term, self.grace_ms = term, self.clock_ms
        before, self.clock_ms = self.clock_ms, max(self.clock_ms, clock_ms)
        if before // 1000 != self.clock_ms // 1000:
            self.sessions = {n: s for n, s in self.sessions.items() if not self.is_expired(s)}
        return [self.execute(position, command) for position, command in enumerate(commands)]

    def is_expired(self, session: ModelSession) -> bool:
        """Return whether the session has expired."""
        return max(session.used_ms, self.grace_ms) + session.ttl_ms <= self.clock_ms

    def execute(self, position: int, command: Command) -> object:
        """Execute one command."""
        if isinstance(command, Write):
            return self.write(command)
        if isinstance(command, OpenSession):
            while len(self.sessions) >= command.max_sessions:
                del self.sessions[
                    min(self.sessions, key=lambda n: (self.sessions[n].used_index, n))
                ]
            number = self.index << 20 | position
            self.sessions[number] = ModelSession(command.ttl_ms, self.clock_ms, self.index)
            return SessionResult(number, command.ttl_ms)
        assert isinstance(command, KeepAlive | CloseSession)
        session = self.sessions.get(command.session)
        if session is None:
            return SessionResult(command.session, 0, Status.NO_SESSION)
        if isinstance(command, CloseSession):
            del self.sessions[command.session]
            return SessionResult(command.session, 0)
        session.used_ms, session.used_index = self.clock_ms, self.index
        return SessionResult(command.session, session.ttl_ms)

    def write(self, write: Write) -> Result:
        """Execute a write, deduplicating it if requested."""
        if write.dedup is None:
            return self.write_if(write)
        if isinstance(write.dedup, IdempotencyKey):
            return self.write_by_key(write, write.dedup)
        session = self.sessions.get(number_of(write.dedup))
        if session is None:
            return rejected(Status.NO_SESSION)
        if write.dedup.sequence <= session.last:
            return cached_result(session, write.dedup)
        if write.dedup.sequence > session.last + 1:
            return rejected(Status.SEQUENCE_GAP)
        result = self.write_if(write)
        session.last += 1
        session.results[session.last] = (write.dedup.fingerprint, result)
        for evicted in sorted(session.results)[
            : -max(1, min(write.dedup.kept, MAX_CACHED_RESULTS))
        ]:
            del session.results[evicted]
        session.used_ms, session.used_index = self.clock_ms, self.index
        return result

    def write_by_key(self, write: Write, dedup: IdempotencyKey) -> Result:
        """Execute a write once per idempotency key."""
        if dedup.digest in self.idempotency_keys:
            expires_ms, fingerprint, first = self.idempotency_keys[dedup.digest]
            if expires_ms > self.clock_ms:
                return replayed(dedup.fingerprint, fingerprint, first)
        if dedup.other_digest in self.idempotency_keys:
            expires_ms, fingerprint, first = self.idempotency_keys[dedup.other_digest]
            if expires_ms > self.clock_ms and fingerprint == dedup.fingerprint:
                return replayed(dedup.fingerprint, fingerprint, first)
        result = self.write_if(write)
        self.idempotency_keys[dedup.digest] = (
            self.clock_ms + IDEMPOTENCY_TTL_MS,
            dedup.fingerprint,
            result,
        )
        return result

    def write_if(self, write: Write) -> Result:
        """Write if the condition holds."""
        found = self.keys.get(write.key)
        mod_index = 0 if found is None else found.mod_index
        if write.condition is not None:
            wanted, absent, present = write.condition
            if (
                (wanted and mod_index not in wanted)
                or (absent and mod_index)
                or (present and not mod_index)
            ):
                known = found or rejected(Status.DONE)
                return known._replace(
                    existed=found is not None, status=Status.CONDITION_FAILED, replayed=False
                )
        existed = found is not None
        if write.value is None:
            self.keys.pop(write.key, None)
            return Result(existed, 0, self.index, 0)
        create_index, version = (found.create_index, found.version) if found else (self.index, 0)
        self.keys[write.key] = Result(existed, create_index, self.index, version + 1)
        return self.keys[write.key]


def number_of(dedup: SessionSequence) -> int:
    """Return the number of the write's session."""
    return int.from_bytes(dedup.session[:8], "big")


def rejected(status: Status) -> Result:
    """Return the result of a rejected write."""
    return Result(existed=False, create_index=0, mod_index=0, version=0, status=status)


def cached_result(session: ModelSession, dedup: SessionSequence) -> Result:
    """Return the result for a sequence number that the session has already applied."""
    if dedup.sequence not in session.results:
        return rejected(Status.SEQUENCE_TOO_OLD)
    return replayed(dedup.fingerprint, *session.results[dedup.sequence])


def replayed(fingerprint: int, cached_fingerprint: int, first: Result) -> Result:
    """Return the cached result if the fingerprints match, otherwise REUSED."""
    if fingerprint != cached_fingerprint:
        return rejected(Status.REUSED)
    return first._replace(replayed=True)


@st.composite
def commands(draw: st.DrawFn, model: Model) -> list[Command]:
    """Draw a batch that is often valid, in which no key occurs twice."""
    drawn: list[Command] = []
    free = [b"a", b"b"]
    numbers = st.sampled_from([*model.sessions, 1 << 20])
    for _ in range(draw(st.integers(0, 3))):
        kind = draw(st.sampled_from(["write"] * 5 + ["open", "open", "keep", "close"]))
        if kind == "open":
            drawn.append(OpenSession(draw(TTLS_MS), 5, draw(st.integers(1, 3))))
        elif kind == "keep":
            drawn.append(KeepAlive(draw(numbers), 5))
        elif kind == "close":
            drawn.append(CloseSession(draw(numbers), 5))
        elif free:
            key = free.pop(draw(st.integers(0, len(free) - 1)))
            dedup: SessionSequence | IdempotencyKey | None = None
            fingerprint = draw(st.sampled_from([1, 1, 1, 2]))
            if draw(st.booleans()):
                number = draw(numbers)
                last = model.sessions[number].last if number in model.sessions else 0
                sequence = max(0, last + 1 + draw(st.sampled_from([0, 0, 0, -1, -2, 1])))
                kept = draw(st.sampled_from([1, 1, 0, 2, 3, 255]))
                dedup = SessionSequence(session_id(number, 5), sequence, kept, fingerprint)
            elif draw(st.booleans()):
                digests = st.sampled_from([b"x" * 16, b"y" * 16])
                dedup = IdempotencyKey(draw(digests), fingerprint, draw(st.just(b"") | digests))
            drawn.append(Write(key, draw(VALUES), draw(CONDITIONS), dedup))
    return drawn


@given(st.data())
def test_machine_and_model_agree_however_the_log_is_split(data: st.DataObject) -> None:
    """Results match the model regardless of which entries were prepared.

    A member that applies the log in pieces, restarting between them, has the same records.
    """
    model, store = Model(), DictStore()
    log: list[Entry] = []
    machine = StateMachine(store, entries_per_write=data.draw(st.integers(1, 6), label="buffered"))
    term = clock_ms = 1
    for index in range(1, data.draw(st.integers(1, 12), label="entries") + 1):
        term += data.draw(st.sampled_from([0, 0, 0, 1]), label="terms")
        clock_ms += data.draw(STEPS_MS, label="ms")
        batch = data.draw(commands(model), label="commands")
        entry_ms = clock_ms - data.draw(st.sampled_from([0, 0, 700]), label="behind")
        log.append(entry_of(index, *batch, term=term, clock_ms=max(0, entry_ms)))
        prepare = data.draw(st.sampled_from(["nothing", "it", "another", "more"]), label="prepare")
        if prepare != "nothing":
            ahead_ms = data.draw(st.sampled_from([0, 70_000]), label="ahead")  # never committed
            uncommitted = entry_of(
                index, *data.draw(commands(model)), term=term, clock_ms=clock_ms + ahead_ms
            )
            next_one = entry_of(index + 1, *data.draw(commands(model)), term=term)
            machine.prepare(
                {"it": log[-1:], "another": [uncommitted], "more": [log[-1], next_one]}[prepare]
            )
        if data.draw(st.sampled_from([False, False, False, True]), label="flushed"):
            machine.flush()
        expected = model.apply(term, max(0, entry_ms), batch)
        (outcome,) = machine.apply(log[-1:])
        assert outcome is not None
        assert outcome.results == expected
    pieces = DictStore()
    other = StateMachine(pieces)
    position = 0
    while position < len(log):
        step = data.draw(st.integers(1, len(log) - position), label="entries at once")
        other.prepare(log[position : position + data.draw(st.integers(0, step), label="prepared")])
        other.apply(log[position : position + step])
        other = StateMachine(pieces)
        position += step
    machine.flush()
    assert pieces.without_spans() == store.without_spans()
    assert other.session_count == machine.session_count == len(model.sessions)
