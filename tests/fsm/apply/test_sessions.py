"""Sessions: exactly-once writes, expiry and eviction (thesis §6.3)."""

from __future__ import annotations

import gc

import pytest

from anchor.fsm import (
    MAX_CACHED_RESULTS,
    CloseSession,
    Condition,
    KeepAlive,
    Lifetime,
    MalformedStateError,
    OpenSession,
    Result,
    SessionResult,
    SessionSequence,
    StateMachine,
    Status,
    Write,
    fingerprint_of,
    session_id,
)
from anchor.fsm.encoding.commands import encode_write
from anchor.fsm.encoding.session_records import CACHED_RESULT_FIELDS
from tests.support.fsm.driver import TOKEN, TTL_MS, Driver
from tests.support.fsm.entries import entry_of


def test_a_retry_gets_the_cached_result_and_changes_nothing() -> None:
    driver = Driver()
    session = driver.open()
    first = driver.write(session, 1)
    before = dict(driver.store.records)
    again = driver.write(session, 1)
    assert again == first._replace(replayed=True)
    assert driver.only_applied_changed(before)
    assert driver.version() == 1


def test_a_failed_condition_is_cached() -> None:
    """The retry fails too, although the condition would now hold."""
    driver = Driver()
    session = driver.open()
    failed = driver.write(session, 1, condition=Condition(present=True))
    assert failed.status is Status.CONDITION_FAILED
    driver.write(session, 2)
    again = driver.write(session, 1, condition=Condition(present=True))
    assert again == failed._replace(replayed=True)
    assert driver.version() == 1


def test_a_retried_delete_does_not_delete_a_newer_value() -> None:
    driver = Driver()
    session, other = driver.open(), driver.open()
    driver.write(other, 1)
    assert driver.write(session, 1, value=None).existed
    driver.write(other, 2)
    again = driver.write(session, 1, value=None)
    assert (again.replayed, again.existed) == (True, True)
    assert driver.version() == 1


@pytest.mark.parametrize(
    ("sequence", "status"),
    [
        pytest.param(4, Status.SEQUENCE_GAP, id="a gap"),
        pytest.param(2**63 - 1, Status.SEQUENCE_GAP, id="a wide gap"),
        pytest.param(1, Status.SEQUENCE_TOO_OLD, id="acknowledged"),
        pytest.param(0, Status.SEQUENCE_TOO_OLD, id="before all"),
        pytest.param(2, Status.REUSED, id="another request"),
    ],
)
def test_an_out_of_order_sequence_number_changes_nothing(sequence: int, status: Status) -> None:
    driver = Driver()
    session = driver.open()
    driver.write(session, 1)
    driver.write(session, 2, acknowledged=1)
    before = dict(driver.store.records)
    result = driver.write(session, sequence, value=b"other")
    assert result == Result(existed=False, create_index=0, mod_index=0, version=0, status=status)
    assert driver.only_applied_changed(before)
    assert driver.write(session, 3).status is Status.DONE


def test_cached_results_are_bounded_without_acknowledgements() -> None:
    driver = Driver()
    session = driver.open()
    for sequence in range(1, MAX_CACHED_RESULTS + 6):
        driver.write(session, sequence, value=b"%d" % sequence)
    assert driver.write(session, 5, value=b"5").status is Status.SEQUENCE_TOO_OLD
    for sequence in range(6, MAX_CACHED_RESULTS + 6):
        again = driver.write(session, sequence, value=b"%d" % sequence)
        assert (again.replayed, again.version) == (True, sequence)


def test_the_garbage_collector_does_not_track_cached_results() -> None:
    """Scanning ten thousand sessions with 32 results each would pause the node."""
    driver = Driver()
    session = driver.open()
    for sequence in range(1, 4):
        driver.write(session, sequence)
    for _ in range(2):  # nested tuples are untracked from the inside out
        gc.collect()
    (known,) = driver.machine._sessions._by_id.values()
    assert len(known[-1]) == 2 * CACHED_RESULT_FIELDS  # the last result is stored separately
    assert not gc.is_tracked(known)


def test_acknowledging_future_sequence_numbers_drops_no_result() -> None:
    driver = Driver()
    session = driver.open()
    driver.write(session, 1, acknowledged=99)
    assert driver.write(session, 1).replayed
    driver.write(session, 2, acknowledged=0)
    assert driver.write(session, 2).replayed


def test_different_requests_have_different_fingerprints() -> None:
    """The operation and the condition are part of the request."""
    conditions = (None, Condition(), Condition(absent=True), Condition(mod_indexes=(1,)))
    requests = [
        (key, value, condition)
        for key in (b"", b"k", b"deleted", b"k" + repr(tuple(Condition())).encode())
        for value in (None, b"", b"v", b"deleted")
        for condition in conditions
    ]
    commands = [encode_write(Write(*request)) for request in requests]
    assert len({fingerprint_of(command) for command in commands}) == len(requests)


def test_two_writes_of_a_session_may_share_a_batch() -> None:
    """The second one sees what the first one left."""
    driver = Driver()
    session = driver.open()
    other = Driver()
    assert other.open() == session
    driver.write(session, 1, key=b"a")
    driver.write(session, 2, key=b"b")
    log = driver.log[1:]
    machine = StateMachine(other.store)
    assert [each and each.results[0].status for each in machine.apply(log)] == [Status.DONE] * 2
    assert machine.digest == driver.machine.digest


@pytest.mark.parametrize("token", [0, TOKEN + 1])
def test_a_sequenced_write_needs_the_right_token(token: int) -> None:
    """Numbers can be guessed, and another cluster has the same ones."""
    driver = Driver()
    session = driver.open()
    assert driver.write(session, 1, token=token).status is Status.NO_SESSION
    assert driver.version() == 0


def test_a_closed_session_rejects_all_commands() -> None:
    driver = Driver()
    session = driver.open()
    driver.write(session, 1)
    assert driver.execute(CloseSession(session, TOKEN)) == [SessionResult(session, 0)]
    assert driver.machine.session_count == 0
    assert driver.write(session, 2).status is Status.NO_SESSION
    for command in (CloseSession(session, TOKEN), KeepAlive(session, TOKEN)):
        assert driver.execute(command) == [SessionResult(session, 0, Status.NO_SESSION)]
    assert driver.version() == 1


def test_a_session_expires_within_one_second_after_its_ttl() -> None:
    driver = Driver()
    session = driver.open()
    driver.advance_clock(TTL_MS - 1)
    assert driver.machine.session_count == 1
    driver.advance_clock(1001)
    assert driver.machine.session_count == 0
    assert driver.write(session, 1).status is Status.NO_SESSION


@pytest.mark.parametrize("used_by", ["a write", "a keep-alive"])
def test_each_use_restarts_the_ttl(used_by: str) -> None:
    driver = Driver()
    session = driver.open()
    for sequence in range(1, 6):
        driver.advance_clock(TTL_MS - 1000)
        if used_by == "a write":
            assert driver.write(session, sequence).status is Status.DONE
        else:
            alive = driver.execute(KeepAlive(session, TOKEN))
            assert alive == [SessionResult(session, TTL_MS)]
    driver.advance_clock(TTL_MS + 1000)
    assert driver.machine.session_count == 0


def test_a_keep_alive_preserves_cached_results() -> None:
    driver = Driver()
    session = driver.open()
    driver.write(session, 1)
    driver.execute(KeepAlive(session, TOKEN))
    assert driver.write(session, 1).replayed


def test_an_election_restarts_the_ttl_while_grace_is_unlimited() -> None:
    driver = Driver()
    session = driver.open()
    driver.advance_clock(TTL_MS - 1000)
    driver.term = 2
    driver.advance_clock(TTL_MS - 1000)
    assert driver.write(session, 1).status is Status.DONE


def test_the_clock_never_goes_back() -> None:
    driver = Driver()
    session = driver.open()
    driver.advance_clock(5000)
    driver.clock_ms = 2
    driver.execute()
    assert driver.machine.clock_ms == 5001
    driver.clock_ms = 5001 + TTL_MS + 1000
    driver.execute()
    assert driver.write(session, 1).status is Status.NO_SESSION


def test_the_least_recently_used_session_is_evicted() -> None:
    """A restart does not change the order."""
    driver = Driver()
    first, second, third = (driver.open(max_sessions=3) for _ in range(3))
    driver.write(first, 1)
    driver.execute(KeepAlive(third, TOKEN))
    driver.machine = StateMachine(driver.store)
    fourth = driver.open(max_sessions=3)  # evicts `second`
    fifth = driver.open(max_sessions=3)  # evicts `first`
    statuses = {session: driver.write(session, 2).status for session in (first, second, third)}
    assert statuses == {
        first: Status.NO_SESSION,
        second: Status.NO_SESSION,
        third: Status.SEQUENCE_GAP,
    }
    assert [driver.write(session, 1).status for session in (fourth, fifth)] == [Status.DONE] * 2


def test_a_use_after_an_eviction_updates_the_eviction_order() -> None:
    driver = Driver()
    sessions = [driver.open(max_sessions=4) for _ in range(4)]
    driver.open(max_sessions=4)  # evicts the first
    driver.write(sessions[1], 1)
    driver.execute(CloseSession(sessions[2], TOKEN))
    driver.open(max_sessions=4)
    driver.open(max_sessions=4)  # evicts the last of ``sessions``
    statuses = [driver.write(session, 2).status for session in sessions]
    assert statuses == [Status.NO_SESSION, Status.DONE, Status.NO_SESSION, Status.NO_SESSION]


def test_the_eviction_order_does_not_depend_on_how_the_log_is_split() -> None:
    driver = Driver()
    first, second = driver.open(), driver.open()
    for session, sequence in ((first, 1), (second, 1), (first, 2)):
        driver.write(session, sequence)
    driver.open(max_sessions=2)  # evicts `second`
    for cut in (0, 2):
        whole = Driver()
        whole.machine.apply(driver.log[:cut])
        whole.machine.apply(driver.log[cut:])
        assert whole.store.records == driver.store.records
        whole.log = driver.log.copy()
        assert whole.write(first, 3).status is Status.DONE
        assert whole.write(second, 2).status is Status.NO_SESSION


def test_sessions_may_be_opened_and_evicted_in_one_batch() -> None:
    """The order of use is that of the commands."""
    driver = Driver()
    kept = driver.open(max_sessions=2)
    results = driver.execute(*(OpenSession(TTL_MS, TOKEN, 2) for _ in range(4)))
    numbers = [each.number for each in results if isinstance(each, SessionResult)]
    assert len(set(numbers)) == 4
    assert driver.machine.session_count == 2
    assert driver.write(kept, 1).status is Status.NO_SESSION
    assert driver.write(numbers[1], 1).status is Status.NO_SESSION
    assert driver.write(numbers[2], 1).status is Status.DONE


def test_the_stored_sessions_are_current_after_every_entry() -> None:
    driver = Driver()
    kept = [driver.open() for _ in range(5)]
    for entries in range(100):
        session = kept[entries % 3]
        if entries % 20 == 7:
            driver.execute(CloseSession(session, TOKEN), KeepAlive(kept[3], TOKEN))
            kept[entries % 3] = driver.open(max_sessions=4)
        driver.write(session, entries, key=b"%d" % entries)
        driver.write(kept[entries % 5], 1 + entries // 5)
        found = StateMachine(driver.store)
        assert found._sessions._by_id == driver.machine._sessions._by_id
        if entries % 10 == 0:
            driver.machine = found


@pytest.mark.parametrize("owner", [b"", b"billing", b"o" * 255])
def test_a_session_keeps_its_owner(owner: bytes) -> None:
    driver = Driver(has_revisions=True)
    driver.execute(OpenSession(TTL_MS, TOKEN, 9, 5, owner))

    def is_known() -> bool:
        known = [machine.session(5) for machine in (driver.machine, StateMachine(driver.store))]
        return {each and each.owner for each in known} == {owner}

    assert is_known()
    for sequence in (1, 2, 3):
        driver.write(5, sequence)
        assert is_known()
    lifetime = Lifetime(session=session_id(5, TOKEN))
    driver.execute(KeepAlive(5, TOKEN), Write(b"held", b"v", lifetime=lifetime))
    assert is_known()
    driver.machine = StateMachine(driver.store)
    assert driver.write(5, 3).replayed
    driver.machine.prepare([entry_of(len(driver.log) + 1, CloseSession(5))])
    assert is_known()
    driver.execute(CloseSession(5))
    assert driver.machine.get(b"held") is None


def test_a_failed_store_write_rolls_the_sessions_back() -> None:
    """The call may then be retried."""
    driver = Driver()
    used, closed = driver.open(), driver.open()
    driver.write(used, 1)
    index, dedup = len(driver.log) + 1, SessionSequence(session_id(used, TOKEN), 2, 1, 5)
    commands = (Write(b"k", b"v", None, dedup), CloseSession(closed, TOKEN), OpenSession(9, 9, 9))
    entry = entry_of(index, *commands, clock_ms=1)
    driver.store.fail_writes = True
    with pytest.raises(OSError, match="space"):
        driver.machine.apply([entry])
    assert driver.machine.session_count == 2
    driver.store.fail_writes = False
    (outcome,) = driver.machine.apply([entry])
    assert outcome is not None
    assert [result.status for result in outcome.results] == [Status.DONE] * 3
    assert StateMachine(driver.store).session_count == driver.machine.session_count == 2


@pytest.mark.parametrize(
    "corrupt",
    [
        pytest.param(lambda record: record[:-1], id="cut"),
        pytest.param(lambda record: record[:20], id="cut short"),
        pytest.param(lambda record: b"\x09" + record[1:], id="of a newer format"),
        pytest.param(lambda record: record + record[1:], id="doubled"),
        pytest.param(
            lambda record: record[:-35] + b"\x12" + record[-34:], id="unknown result flags"
        ),
    ],
)
@pytest.mark.parametrize("owner", [b"", b"billing"])
def test_a_corrupt_session_record_is_an_error(corrupt: object, owner: bytes) -> None:
    """Ignoring it could apply a write twice."""
    assert callable(corrupt)
    driver = Driver(has_revisions=True)
    driver.execute(OpenSession(TTL_MS, TOKEN, 9, 5, owner))
    driver.write(5, 1)
    (key,) = (key for key in driver.store.records if key.startswith(b"s"))
    driver.store.records[key] = corrupt(driver.store.records[key])
    with pytest.raises(MalformedStateError, match=r"session|cached result"):
        StateMachine(driver.store)


def test_no_expiry_is_due_without_sessions() -> None:
    """The leader of an idle cluster then has no reason to append entries."""
    driver = Driver()
    assert driver.machine.earliest_expiry_ms > 10**15
    driver.open()
    assert driver.machine.earliest_expiry_ms <= 1 + TTL_MS
    driver.advance_clock(TTL_MS + 1000)
    assert driver.machine.earliest_expiry_ms > 10**15


def test_reading_a_session_discards_only_prepared_changes_that_may_affect_it() -> None:
    driver = Driver(has_revisions=True)
    renewed, other = driver.open(), driver.open()
    machine, index = driver.machine, len(driver.log) + 1
    machine.prepare([entry_of(index, KeepAlive(renewed, TOKEN))])
    assert machine.session(other)
    assert machine._prepared is not None
    assert machine.session(renewed)
    assert machine._prepared is None
    full_id = session_id(other, TOKEN)
    machine.prepare([entry_of(index, Write(b"k", b"v", lifetime=Lifetime(session=full_id)))])
    assert machine.session(renewed)
    assert not machine.session(12345)
    assert machine.prepared_session_size(full_id).keys == 1
    assert machine.session(other)
    assert machine.prepared_session_size(full_id).keys == 0
    machine.prepare([entry_of(index, CloseSession(other, TOKEN))])
    assert machine.session(other)
