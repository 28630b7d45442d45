"""The session limit: leases are never evicted, and a reserve stays open to small clients."""

from __future__ import annotations

import random
from dataclasses import dataclass

import pytest

from anchor.conventions.client_limits import LimitUse
from anchor.fsm import (
    CloseSession,
    KeepAlive,
    Lifetime,
    OpenSession,
    SessionSequence,
    StateMachine,
    Status,
    Write,
    session_id,
)
from anchor.fsm.encoding.session_records import Holder, Session, decode, encode
from anchor.fsm.errors import MalformedStateError
from tests.support.fsm.driver import TOKEN, TTL_MS, Driver
from tests.support.fsm.entries import entry_of
from tests.support.fsm.stores import DictStore
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled


def try_open(driver: Driver, client: str, limit: int) -> int:
    """Return the number of a new session, or 0 if it is refused."""
    (result,) = driver.execute(OpenSession(TTL_MS, TOKEN, limit, client=client))
    assert result.status in {Status.DONE, Status.ABORTED}
    return result.number


def numbers(machine: StateMachine) -> set[int]:
    return {int.from_bytes(each[:8]) for each in machine.session_ids()}


def test_a_leaking_client_is_refused_and_others_use_the_reserve() -> None:
    driver = Driver(has_revisions=True)
    opened = {try_open(driver, "quiet", 128)}
    opened |= {try_open(driver, "leaking", 128) for _ in range(127)}
    assert not try_open(driver, "leaking", 128)
    driver.machine = StateMachine(driver.store)
    assert driver.machine.session_use(128) == LimitUse("sessions", 128, 128, "leaking", 127)
    for number in range(8):  # The reserve is 16, and a client's share of it is 2.
        opened |= {try_open(driver, f"small{number}", 128) for _ in range(2)}
        assert not try_open(driver, f"small{number}", 128)
    assert not try_open(driver, "late", 128)
    assert numbers(driver.machine) == opened
    driver.advance_clock(2 * TTL_MS)
    assert driver.machine.session_use(128) == LimitUse("sessions", 128, 0, "", 0)


def test_a_refused_request_evicts_nothing() -> None:
    driver = Driver(has_revisions=True)
    for _ in range(8):
        try_open(driver, "leaking", 8)
    writer = try_open(driver, "writer", 8)
    driver.write(writer, 1)
    assert not try_open(driver, "leaking", 8)
    assert driver.write(writer, 1).replayed
    assert try_open(driver, "other", 8)
    assert driver.write(writer, 2).status is Status.NO_SESSION


def test_leases_from_before_protocol_7_are_protected_but_writing_sessions_are_not() -> None:
    driver = Driver(has_revisions=True)
    lease, writer = driver.open(), driver.open()
    driver.write(writer, 1)
    driver.machine = StateMachine(driver.store)
    assert driver.machine.session_use(2) == LimitUse("sessions", 2, 1, "unknown", 1)
    new = try_open(driver, "new", 2)
    assert not try_open(driver, "new", 2)
    assert not try_open(driver, "", 2)  # It was sent before the upgrade, and applied after it.
    assert numbers(driver.machine) == {lease, new}


def test_a_truncated_holder_is_rejected() -> None:
    record = encode(Session(1, 2, 3), holder=Holder("user ann"))
    for size in range(len(record)):
        with pytest.raises(MalformedStateError):
            decode(record[:size])


LIMIT = 8  # with a reserve of 1, for a client that holds nothing


@dataclass
class ModelSession:
    """A session in the model."""

    client: str
    used_index: int
    sequence: int = 0
    is_lease: bool = False


def apply_to_model(sessions: dict[int, ModelSession], index: int, command: object) -> None:
    """Apply a command of ``random_command`` to a naive model."""
    if isinstance(command, OpenSession):
        protected = {n: s.client for n, s in sessions.items() if s.is_lease or not s.sequence}
        room = LIMIT + (command.client not in protected.values())
        if len(protected) < room:
            if len(sessions) >= room:
                others = sessions.keys() - protected.keys()
                del sessions[min(others, key=lambda each: sessions[each].used_index)]
            sessions[command.number] = ModelSession(command.client, index)
    elif isinstance(command, CloseSession):
        del sessions[command.session]
    elif isinstance(command, KeepAlive):
        sessions[command.session].used_index, sessions[command.session].is_lease = index, True
    elif isinstance(command, Write):
        if command.lifetime:
            sessions[int.from_bytes(command.lifetime.session[:8])].is_lease = True
        if isinstance(command.dedup, SessionSequence):
            session = sessions[int.from_bytes(command.dedup.session[:8])]
            session.used_index, session.sequence = index, command.dedup.sequence


def random_command(rng: random.Random, sessions: dict[int, ModelSession], index: int):
    if not sessions or rng.random() < 0.3:
        return OpenSession(TTL_MS, TOKEN, LIMIT, index, client=rng.choice("aaaabc"))
    number = rng.choice(sorted(sessions))
    full_id = session_id(number, TOKEN)
    dedup = SessionSequence(full_id, sessions[number].sequence + 1, 1, 0)
    weights = {
        Write(b"plain", b"v", None, dedup): 12,
        Write(b"k", b"v", None, dedup, Lifetime(session=full_id)): 1,
        Write(b"k", b"v", None, None, Lifetime(session=full_id)): 1,
        Write(b"k", None): 1,
        KeepAlive(number, TOKEN): 1,
    }
    if rng.random() < 0.15:
        return CloseSession(number, TOKEN)
    return rng.choices([*weights], [*weights.values()])[0]


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + scaled(4)))
def test_the_limit_matches_the_model_despite_restarts_and_discarded_entries(seed: int) -> None:
    rng, store = random.Random(seed), DictStore()
    machine, log = StateMachine(store, entries_per_write=3), []
    sessions: dict[int, ModelSession] = {}
    for index in range(1, 600):
        command, discarded = (random_command(rng, sessions, index) for _ in range(2))
        machine.prepare([entry_of(index, discarded, clock_ms=1, has_revisions=True)])
        log.append(entry_of(index, command, clock_ms=1, has_revisions=True))
        machine.apply(log[-1:])
        apply_to_model(sessions, index, command)
        assert numbers(machine) == sessions.keys(), index
        if rng.random() < 0.01:
            machine.flush()
            machine = StateMachine(store, entries_per_write=3)
    machine.flush()
    at_once = DictStore()
    StateMachine(at_once).apply(log)
    assert at_once.without_spans() == store.without_spans()
