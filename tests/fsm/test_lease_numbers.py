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
from tests.fsm.entries import entry_of
from tests.fsm.history import TOKEN, TTL_MS, History
from tests.fsm.places import check_places

CHOSEN = 2**64 - 7
"""This is -7 as the int64 that etcd clients use."""


def open_as(number: int, *, max_sessions: int = 100) -> OpenSession:
    """Return the command that opens a session with this number."""
    return OpenSession(TTL_MS, TOKEN, max_sessions, number)


@pytest.fixture(name="driver")
def with_a_lease() -> History:
    """Return a driver with one session whose number the client chose."""
    history = History(has_revisions=True)
    assert history.do(open_as(CHOSEN)) == [SessionResult(CHOSEN, TTL_MS)]
    return history


def test_a_number_will_do_to_keep_a_session_and_to_end_it(history: History) -> None:
    for number in (CHOSEN, history.open()):
        history.pass_time(1000)
        assert history.do(KeepAlive(number)) == [SessionResult(number, TTL_MS)]
        assert history.machine.session(number) == SessionInfo(
            session_id(number, TOKEN), TTL_MS, history.clock_ms + TTL_MS
        )
        assert history.do(CloseSession(number)) == [SessionResult(number, 0)]
        for command in (KeepAlive(number), CloseSession(number)):
            assert history.do(command) == [SessionResult(number, 0, Status.NO_SESSION)]
        assert history.machine.session(number) is None


def test_a_number_will_do_to_have_keys_end_with_a_session(history: History) -> None:
    """The stored record has the full session ID."""
    by_number = Lifetime(session=session_id(CHOSEN))
    history.write_once(Write(b"b", b"v", lifetime=by_number))
    history.do(Transaction((), (Put(b"a", b"v", by_number),)))
    ending = Expiry(session=session_id(CHOSEN, TOKEN))
    for key in (b"a", b"b"):
        found = history.machine.get(key)
        assert found is not None
        assert (found.expiry, ending.lease) == (ending, -7)
    assert history.machine.keys_of_session(ending.session) == [b"a", b"b"]
    check_places(history.store.records)
    revision = history.machine.revision
    history.do(CloseSession(CHOSEN))
    assert history.machine.get(b"a") is history.machine.get(b"b") is None
    assert history.machine.revision == revision + 1
    assert history.write_once(Write(b"a", b"v", lifetime=by_number)).status is Status.ABORTED


def test_a_number_will_not_do_to_write_in_a_session(history: History) -> None:
    """The number is not secret, and the next sequence number belongs to the owner."""
    once = SessionSequence(session_id(CHOSEN), 1, 1, 5)
    assert history.write_once(Write(b"k", b"v", None, once)).status is Status.NO_SESSION


def test_no_two_sessions_have_the_same_number(history: History) -> None:
    """A request for a number in use fails without evicting another session."""
    refused = [SessionResult(CHOSEN, 0, Status.REUSED)]
    assert history.do(open_as(CHOSEN, max_sessions=1)) == refused
    place = (len(history.log) + 2) << BATCH_POSITION_BITS
    history.do(open_as(place + 1))
    opened = history.do(*(OpenSession(TTL_MS, TOKEN + 1, 100) for _ in range(3)))
    assert [each.number for each in opened if isinstance(each, SessionResult)] == [
        place,
        place + 2,
        place + 3,
    ]
    assert history.machine.session_count == 5


def test_a_number_is_free_again_once_its_session_has_ended(history: History) -> None:
    history.do(CloseSession(CHOSEN))
    assert history.do(open_as(CHOSEN)) == [SessionResult(CHOSEN, TTL_MS)]
    history.pass_time(TTL_MS + 1000)
    assert history.do(open_as(CHOSEN)) == [SessionResult(CHOSEN, TTL_MS)]


def test_numbers_are_known_after_a_restart(history: History) -> None:
    history.machine = StateMachine(history.store)
    assert history.do(open_as(CHOSEN)) == [SessionResult(CHOSEN, 0, Status.REUSED)]
    assert history.do(KeepAlive(CHOSEN)) == [SessionResult(CHOSEN, TTL_MS)]


def test_what_was_prepared_and_undone_leaves_the_numbers_as_they_were(history: History) -> None:
    index = len(history.log) + 1
    known = history.machine.sessions()
    history.machine.prepare([entry_of(index, CloseSession(CHOSEN), open_as(5), clock_ms=1)])
    assert history.machine.sessions() == known
    history.machine.prepare([entry_of(index, CloseSession(CHOSEN), open_as(5), clock_ms=1)])
    assert history.do(open_as(CHOSEN), open_as(5)) == [
        SessionResult(CHOSEN, 0, Status.REUSED),
        SessionResult(5, TTL_MS),
    ]


def test_sessions_are_listed_as_they_end(history: History) -> None:
    history.pass_time(500)
    history.do(open_as(9), OpenSession(1000, TOKEN, 100, 10))
    assert [each.id for each in history.machine.sessions()] == [
        session_id(number, TOKEN) for number in (10, CHOSEN, 9)
    ]


def test_before_there_are_revisions_a_number_names_no_session() -> None:
    """The first release, which may apply the same log, finds none either."""
    history = History()
    number = history.open()
    for command in (KeepAlive(number), CloseSession(number)):
        assert history.do(command) == [SessionResult(number, 0, Status.NO_SESSION)]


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
    history: History, key: bytes, relation: Relation, lease: int, *, holds: bool
) -> None:
    """It is 0 for a key without a session and for an absent key."""
    history.do(
        Write(b"k", b"v", lifetime=Lifetime(session=session_id(CHOSEN))),
        Write(b"timed", b"v", lifetime=Lifetime(TTL_MS)),
        Write(b"stays", b"v"),
    )
    (result,) = history.do(Transaction((Comparison(key, Target.LEASE, relation, lease),)))
    assert isinstance(result, Result)
    assert result.existed == holds
