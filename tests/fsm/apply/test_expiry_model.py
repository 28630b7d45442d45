"""Compares key expiry with a reference model that scans all keys on every entry."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import NamedTuple

import pytest
from hypothesis import given
from hypothesis import strategies as st

from anchor.fsm import (
    AbortReason,
    CloseSession,
    Command,
    DeleteRange,
    KeepAlive,
    Lifetime,
    OpenSession,
    Put,
    Result,
    SessionResult,
    StateMachine,
    Status,
    Transaction,
    Write,
    has_expired,
    session_id,
)
from anchor.fsm.apply import expiry
from anchor.fsm.encoding.session_records import AttachedKeys
from anchor.raft.entry import Entry
from tests.fsm.expiry_index import check_expiry_index
from tests.support.fsm.entries import entry_of
from tests.support.fsm.separation import check_separated_member
from tests.support.fsm.stores import DictStore

pytestmark = pytest.mark.system

KEYS = (b"a", b"b", b"c", b"d")
TOKEN = 5
STEPS_MS = st.sampled_from([0, 0, 1, 400, 1000, 3000, 10_000])
TTLS_MS = st.sampled_from([1, 1000, 2500, 10_000, 60_000])


class ModelSession(NamedTuple):
    """A session in the model."""

    ttl_ms: int
    used_ms: int
    used_index: int
    client: str = ""


class ModelKey(NamedTuple):
    """A key in the model, with its optional lifetime."""

    value: bytes
    written_ms: int
    lifetime: Lifetime | None


@dataclass
class Model:
    """A naive implementation of the documented behaviour."""

    keys: dict[bytes, ModelKey] = field(default_factory=dict)
    sessions: dict[bytes, ModelSession] = field(default_factory=dict)
    expired: list[set[bytes]] = field(default_factory=list)  # the keys of each expiry revision
    revision: int = 1
    clock_ms: int = 0
    grace_ms: int = 0
    term: int = 0
    index: int = 0

    def apply(self, term: int, clock_ms: int, commands: list[Command]) -> list[object]:
        """Apply one entry."""
        self.index += 1
        if term != self.term:
            self.term, self.grace_ms = term, self.clock_ms
        self.clock_ms = max(self.clock_ms, clock_ms)
        self.expire(self.clock_ms // 1000 * 1000)
        return [self.execute(position, command) for position, command in enumerate(commands)]

    def expire(self, due_ms: int) -> None:
        """Expire everything that is due by ``due_ms``."""
        for full_id, session in sorted(self.sessions.items()):
            if max(session.used_ms, self.grace_ms) + session.ttl_ms <= due_ms:
                self.remove_session(full_id)
        for key, (_, written_ms, lifetime) in list(self.keys.items()):
            ttl_ms = lifetime.ttl_ms if lifetime else 0
            if ttl_ms and max(written_ms, self.grace_ms) + ttl_ms <= due_ms:
                self.delete_keys({key})

    def remove_session(self, full_id: bytes) -> None:
        """Remove a session and its keys."""
        del self.sessions[full_id]
        self.delete_keys({key for key, each in self.keys.items() if is_attached_to(each, full_id)})

    def delete_keys(self, keys: set[bytes]) -> None:
        """Delete keys at one revision."""
        for key in keys:
            del self.keys[key]
        if keys:
            self.revision += 1
            self.expired.append(keys)

    def find(self, full_id: bytes) -> bytes:
        """Return the full ID of a session that may be named by its number alone."""
        if full_id[8:] != bytes(8):
            return full_id
        return next((each for each in self.sessions if each[:8] == full_id[:8]), full_id)

    def execute(self, position: int, command: Command) -> object:
        """Execute a command and return its status or abort reason."""
        if isinstance(command, OpenSession):
            return self.open(position, command)
        if isinstance(command, KeepAlive | CloseSession):
            full_id = self.find(session_id(command.session, command.token))
            if full_id not in self.sessions:
                return Status.NO_SESSION
            if isinstance(command, CloseSession):
                self.remove_session(full_id)
            else:
                used = {"used_ms": self.clock_ms, "used_index": self.index}
                self.sessions[full_id] = self.sessions[full_id]._replace(**used)
            return Status.DONE
        if isinstance(command, Write):
            return self.store([Put(command.key, command.value, command.lifetime)])
        assert isinstance(command, Transaction)
        return self.store(list(command.success))

    def open(self, position: int, command: OpenSession) -> Status:
        """Open a session with a unique number. Only protocol 6 evicts one of this model."""
        if command.number and self.contains(command.number):
            return Status.REUSED
        with_keys = {each.lifetime.session for each in self.keys.values() if each.lifetime} - {b""}
        is_protected = command.client or any(each.client for each in self.sessions.values())
        if len(self.sessions if is_protected else with_keys) >= command.max_sessions:
            return Status.ABORTED
        while len(self.sessions) >= command.max_sessions:
            free = self.sessions.keys() - with_keys
            del self.sessions[min(free, key=lambda each: (self.sessions[each].used_index, each))]
        number = command.number or self.index << 20 | position
        while self.contains(number):
            number += 1
        full_id = session_id(number, TOKEN)
        self.sessions[full_id] = ModelSession(
            command.ttl_ms, self.clock_ms, self.index, command.client
        )
        return Status.DONE

    def contains(self, number: int) -> bool:
        """Return whether a session has this number."""
        return session_id(number, TOKEN) in self.sessions

    def store(self, steps: list[object]) -> Status | AbortReason:
        """Apply the steps atomically, at one revision."""
        known = {key: each.lifetime for key, each in self.keys.items()}
        after = dict(self.keys)
        for step in steps:
            if isinstance(step, DeleteRange) or (isinstance(step, Put) and step.value is None):
                after.pop(step.key, None)
                continue
            assert isinstance(step, Put)
            assert step.value is not None
            if step.keeps_lifetime and step.key not in known:
                return AbortReason.NO_VALUE
            lifetime = known[step.key] if step.keeps_lifetime else step.lifetime
            if lifetime is not None and lifetime.session:
                lifetime = Lifetime(session=self.find(lifetime.session))
            if lifetime is not None and lifetime.session and lifetime.session not in self.sessions:
                return AbortReason.NO_SESSION
            after[step.key] = ModelKey(step.value, self.clock_ms, lifetime)
        changes = [step for step in steps if isinstance(step, Put) and step.value is not None]
        self.revision += bool(changes) or after.keys() != self.keys.keys()
        self.keys = after
        return Status.DONE


def is_attached_to(key: ModelKey, full_id: bytes) -> bool:
    """Return whether the key is attached to this session."""
    return key.lifetime is not None and key.lifetime.session == full_id


def summary_of(result: Result | SessionResult) -> object:
    """Return the part of a result that the model predicts."""
    if isinstance(result, Result) and result.status is Status.ABORTED:
        return AbortReason(result.version)
    return result.status


@st.composite
def commands(draw: st.DrawFn, model: Model) -> list[Command]:
    """Draw a batch in which no key occurs twice."""
    drawn: list[Command] = []
    free = list(KEYS)
    whole = [*model.sessions, session_id(1, TOKEN)]
    sessions = st.sampled_from(whole + [each[:8] + bytes(8) for each in whole])
    # The numbers that the next sessions would derive from their log position.
    taken = [(model.index + 1 << 20) + position for position in range(3)]
    chosen = st.sampled_from([0, 0, 0, 1, 2**63, *taken])
    lifetime = (
        st.none()
        | st.builds(Lifetime, TTLS_MS, st.just(b""))
        | st.builds(Lifetime, st.just(0), sessions)
    )
    for _ in range(draw(st.integers(0, 3))):
        kind = draw(
            st.sampled_from(["write"] * 6 + ["txn", "txn", "open", "open", "keep", "close"])
        )
        full_id = draw(sessions)
        named = int.from_bytes(full_id[:8], "big"), int.from_bytes(full_id[8:], "big")
        if kind == "open":
            limit = draw(st.integers(1, 3))
            client = draw(st.sampled_from(["", "", "user ann"]))
            drawn.append(OpenSession(draw(TTLS_MS), TOKEN, limit, draw(chosen), client=client))
        elif kind in {"keep", "close"}:
            drawn.append((KeepAlive if kind == "keep" else CloseSession)(*named))
        elif free and kind == "write":
            value = draw(st.sampled_from([None, b"", b"x", b"yy"]))
            drawn.append(
                Write(free.pop(), value, None, None, None if value is None else draw(lifetime))
            )
        elif len(free) > 1:
            stored = Put(
                free.pop(), b"t", draw(lifetime), draw(st.sampled_from([False, False, True]))
            )
            drawn.append(Transaction((), (stored, DeleteRange(free.pop()))))
    return drawn


@pytest.mark.parametrize("limit", [AttachedKeys(10_000, 16 << 20), AttachedKeys(2, 70)])
@given(data=st.data())
def test_expiry_matches_the_model_however_the_log_is_split(
    limit: AttachedKeys, data: st.DataObject
) -> None:
    """Keys expire at the same times and revisions, despite restarts and discarded entries.

    With a low limit per entry, everything that is due expires a few entries later.
    """
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(expiry, "MAX_EXPIRED_PER_ENTRY", limit)
        model, store = Model(), DictStore()
        log: list[Entry] = []
        machine = StateMachine(
            store, entries_per_write=data.draw(st.integers(1, 4), label="buffered")
        )
        term = clock_ms = 1
        for _ in range(data.draw(st.integers(1, 14), label="entries")):
            index = len(log) + 1
            term += data.draw(st.sampled_from([0, 0, 0, 0, 1]), label="terms")
            clock_ms += data.draw(STEPS_MS, label="ms")
            batch = data.draw(commands(model), label="commands")
            log.append(entry_of(index, *batch, term=term, clock_ms=clock_ms, has_revisions=True))
            if data.draw(st.booleans(), label="another prepared"):
                other = data.draw(commands(model), label="never committed")
                ahead_ms = clock_ms + data.draw(st.sampled_from([0, 70_000]))
                uncommitted = entry_of(
                    index, *other, term=term, clock_ms=ahead_ms, has_revisions=True
                )
                machine.prepare([uncommitted])
            (outcome,) = machine.apply(log[-1:])
            assert outcome is not None
            while machine.has_more_to_expire:
                log.append(entry_of(len(log) + 1, term=term, clock_ms=clock_ms))
                machine.apply(log[-1:])
            if limit.keys < 10_000:
                continue
            assert [summary_of(result) for result in outcome.results] == model.apply(
                term, clock_ms, batch
            )
            check_against(machine, model)
        machine.flush()
        check_expiry_index(store.records)
        pieces = DictStore()
        position = 0
        while position < len(log):
            step = data.draw(st.integers(1, len(log) - position), label="entries at once")
            StateMachine(pieces).apply(log[position : position + step])
            position += step
        assert pieces.without_spans() == store.without_spans()
        check_separated_member(log, data.draw(st.integers(0, 99), label="separation"))


def check_against(machine: StateMachine, model: Model) -> None:
    """Check that the keys, sessions and expiry revisions equal the model's."""
    found = {key: machine.get(key) for key in KEYS}
    assert {key: each.value for key, each in found.items() if each is not None} == {
        key: each.value for key, each in model.keys.items()
    }
    assert (machine.revision, machine.session_count) == (model.revision, len(model.sessions))
    attached = {each.id: machine.keys_of_session(each.id) for each in machine.sessions()}
    assert attached == {
        full_id: sorted(key for key, each in model.keys.items() if is_attached_to(each, full_id))
        for full_id in model.sessions
    }
    expired: dict[int, set[bytes]] = {}
    for changes in machine.recent.after(machine.recent.since):
        for revision, stored_key, after, before in changes:
            if after is None and before is not None and has_expired(before):
                expired.setdefault(revision, set()).add(stored_key[1:])
    assert sorted(map(sorted, expired.values())) == sorted(map(sorted, model.expired))
