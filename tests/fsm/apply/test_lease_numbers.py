"""Sessions that are identified by number alone, like etcd's leases."""

from __future__ import annotations

import pytest

from anchor.fsm import (
    BATCH_POSITION_BITS,
    CloseSession,
    Comparison,
    Expiry,
    KeepAlive,
    Lifetime,
    OpenSession,
    Put,
    Relation,
    Result,
    SessionInfo,
    SessionResult,
    SessionSequence,
    StateMachine,
    Status,
    Target,
    Transaction,
    Write,
    session_id,
)
from tests.fsm.expiry_index import check_expiry_index
from tests.support.fsm.driver import TOKEN, TTL_MS, Driver
from tests.support.fsm.entries import entry_of

CHOSEN = 2**64 - 7
"""This is -7 as the int64 that etcd clients use."""


def open_as(number: int, *, max_sessions: int = 100) -> OpenSession:
    """Return the command that opens a session with this number."""
    return OpenSession(TTL_MS, TOKEN, max_sessions, number)


@pytest.fixture(name="driver")
def with_a_lease() -> Driver:
    """Return a driver with one session whose number the client chose."""
    driver = Driver(has_revisions=True)
    assert driver.execute(open_as(CHOSEN)) == [SessionResult(CHOSEN, TTL_MS, revision=1)]
    return driver


def test_a_number_suffices_to_renew_and_close_a_session(driver: Driver) -> None:
    for number in (CHOSEN, driver.open()):
        driver.advance_clock(1000)
        assert driver.execute(KeepAlive(number)) == [SessionResult(number, TTL_MS)]
        assert driver.machine.session(number) == SessionInfo(
            session_id(number, TOKEN), TTL_MS, driver.clock_ms + TTL_MS
        )
        assert driver.execute(CloseSession(number)) == [SessionResult(number, 0, revision=1)]
        for command in (KeepAlive(number), CloseSession(number)):
            assert driver.execute(command) == [SessionResult(number, 0, Status.NO_SESSION)]
        assert driver.machine.session(number) is None


def test_a_number_suffices_to_attach_keys(driver: Driver) -> None:
    """The stored record has the full session ID."""
    by_number = Lifetime(session=session_id(CHOSEN))
    driver.apply_write(Write(b"b", b"v", lifetime=by_number))
    driver.execute(Transaction((), (Put(b"a", b"v", by_number),)))
    expiry = Expiry(session=session_id(CHOSEN, TOKEN))
    for key in (b"a", b"b"):
        found = driver.machine.get(key)
        assert found is not None
        assert (found.expiry, expiry.lease) == (expiry, -7)
    assert driver.machine.keys_of_session(expiry.session) == [b"a", b"b"]
    assert driver.machine.session_ids() == [expiry.session]
    assert driver.machine.session_key_count(expiry.session) == 2
    attached = driver.machine.prepared_session_size(expiry.session)
    assert attached == (2, driver.machine.largest_session_bytes())
    assert driver.machine.session_key_count(session_id(CHOSEN, TOKEN + 1)) == 0
    check_expiry_index(driver.store.records)
    revision = driver.machine.revision
    driver.execute(CloseSession(CHOSEN))
    assert driver.machine.get(b"a") is driver.machine.get(b"b") is None
    assert driver.machine.revision == revision + 1
    assert driver.apply_write(Write(b"a", b"v", lifetime=by_number)).status is Status.ABORTED


def test_a_number_does_not_suffice_for_a_sequenced_write(driver: Driver) -> None:
    """The number is not secret, and the next sequence number belongs to the owner."""
    dedup = SessionSequence(session_id(CHOSEN), 1, 1, 5)
    assert driver.apply_write(Write(b"k", b"v", None, dedup)).status is Status.NO_SESSION


def test_session_numbers_are_unique(driver: Driver) -> None:
    """A request for a number in use fails without evicting another session."""
    rejected = [SessionResult(CHOSEN, 0, Status.REUSED)]
    assert driver.execute(open_as(CHOSEN, max_sessions=1)) == rejected
    derived = (len(driver.log) + 2) << BATCH_POSITION_BITS
    driver.execute(open_as(derived + 1))
    opened = driver.execute(*(OpenSession(TTL_MS, TOKEN + 1, 100) for _ in range(3)))
    assert [each.number for each in opened if isinstance(each, SessionResult)] == [
        derived,
        derived + 2,
        derived + 3,
    ]
    assert driver.machine.session_count == 5


def test_a_number_can_be_reused_after_close_or_expiry(driver: Driver) -> None:
    driver.execute(CloseSession(CHOSEN))
    assert driver.execute(open_as(CHOSEN)) == [SessionResult(CHOSEN, TTL_MS, revision=1)]
    driver.advance_clock(TTL_MS + 1000)
    assert driver.execute(open_as(CHOSEN)) == [SessionResult(CHOSEN, TTL_MS, revision=1)]


def test_numbers_are_known_after_a_restart(driver: Driver) -> None:
    driver.machine = StateMachine(driver.store)
    assert driver.execute(open_as(CHOSEN)) == [SessionResult(CHOSEN, 0, Status.REUSED)]
    assert driver.execute(KeepAlive(CHOSEN)) == [SessionResult(CHOSEN, TTL_MS)]


def test_discarded_prepared_entries_do_not_affect_session_numbers(driver: Driver) -> None:
    index = len(driver.log) + 1
    known = driver.machine.sessions()
    driver.machine.prepare([entry_of(index, CloseSession(CHOSEN), open_as(5), clock_ms=1)])
    assert driver.machine.sessions() == known
    driver.machine.prepare([entry_of(index, CloseSession(CHOSEN), open_as(5), clock_ms=1)])
    assert driver.execute(open_as(CHOSEN), open_as(5)) == [
        SessionResult(CHOSEN, 0, Status.REUSED),
        SessionResult(5, TTL_MS, revision=1),
    ]


def test_sessions_are_listed_in_order_of_expiry(driver: Driver) -> None:
    driver.advance_clock(500)
    driver.execute(open_as(9), OpenSession(1000, TOKEN, 100, 10))
    assert [each.id for each in driver.machine.sessions()] == [
        session_id(number, TOKEN) for number in (10, CHOSEN, 9)
    ]


def test_a_number_alone_finds_no_session_before_revisions() -> None:
    """The first release, which may apply the same log, finds none either."""
    driver = Driver()
    number = driver.open()
    for command in (KeepAlive(number), CloseSession(number)):
        assert driver.execute(command) == [SessionResult(number, 0, Status.NO_SESSION)]


@pytest.mark.parametrize(
    ("key", "relation", "lease", "holds"),
    [
        (b"k", Relation.EQUAL, -7, True),
        (b"k", Relation.EQUAL, 0, False),
        (b"k", Relation.LESS, 0, True),
        (b"k", Relation.GREATER, -8, True),
        (b"timed", Relation.EQUAL, 0, True),
        (b"stays", Relation.EQUAL, 0, True),
        (b"nobody", Relation.EQUAL, 0, True),
        (b"nobody", Relation.NOT_EQUAL, 0, False),
    ],
)
def test_the_lease_of_a_key_can_be_compared(
    driver: Driver, key: bytes, relation: Relation, lease: int, *, holds: bool
) -> None:
    """It is 0 for a key without a session and for an absent key."""
    driver.execute(
        Write(b"k", b"v", lifetime=Lifetime(session=session_id(CHOSEN))),
        Write(b"timed", b"v", lifetime=Lifetime(TTL_MS)),
        Write(b"stays", b"v"),
    )
    (result,) = driver.execute(Transaction((Comparison(key, Target.LEASE, relation, lease),)))
    assert isinstance(result, Result)
    assert result.existed == holds
