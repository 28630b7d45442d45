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
    encode_write,
    fingerprint_of,
    session_id,
)
from anchor.fsm.encoding.cached_results import CACHED_RESULT_FIELDS
from tests.fsm.entries import entry_of
from tests.fsm.history import TOKEN, TTL_MS, History


def test_a_write_sent_again_gets_its_first_answer_and_changes_nothing() -> None:
    history = History()
    session = history.open()
    first = history.write(session, 1)
    before = dict(history.store.records)
    again = history.write(session, 1)
    assert again == first._replace(replayed=True)
    assert history.unchanged_but_for_progress(before)
    assert history.version() == 1


def test_a_failed_condition_is_an_answer_like_any_other() -> None:
    """The retry fails too, although the condition would now hold."""
    history = History()
    session = history.open()
    failed = history.write(session, 1, condition=Condition(present=True))
    assert failed.status is Status.CONDITION_FAILED
    history.write(session, 2)
    again = history.write(session, 1, condition=Condition(present=True))
    assert again == failed._replace(replayed=True)
    assert history.version() == 1


def test_a_deletion_is_remembered_too() -> None:
    history = History()
    session, other = history.open(), history.open()
    history.write(other, 1)
    assert history.write(session, 1, value=None).existed
    history.write(other, 2)
    again = history.write(session, 1, value=None)
    assert (again.replayed, again.existed) == (True, True)
    assert history.version() == 1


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
def test_a_sequence_number_out_of_place_changes_nothing(sequence: int, status: Status) -> None:
    history = History()
    session = history.open()
    history.write(session, 1)
    history.write(session, 2, acknowledged=1)
    before = dict(history.store.records)
    result = history.write(session, sequence, value=b"other")
    assert result == Result(existed=False, create_index=0, mod_index=0, version=0, status=status)
    assert history.unchanged_but_for_progress(before)
    assert history.write(session, 3).status is Status.DONE


def test_the_newest_answers_are_kept_though_nobody_acknowledges_any() -> None:
    history = History()
    session = history.open()
    for sequence in range(1, MAX_CACHED_RESULTS + 6):
        history.write(session, sequence, value=b"%d" % sequence)
    assert history.write(session, 5, value=b"5").status is Status.SEQUENCE_TOO_OLD
    for sequence in range(6, MAX_CACHED_RESULTS + 6):
        again = history.write(session, sequence, value=b"%d" % sequence)
        assert (again.replayed, again.version) == (True, sequence)


def test_the_collector_passes_over_what_sessions_remember() -> None:
    """Scanning ten thousand sessions with 32 results each would pause the node."""
    history = History()
    session = history.open()
    for sequence in range(1, 4):
        history.write(session, sequence)
    for _ in range(2):  # nested tuples are untracked from the inside out
        gc.collect()
    (known,) = history.machine._sessions._by_id.values()
    assert len(known[-1]) == 2 * CACHED_RESULT_FIELDS  # the last result is stored separately
    assert not gc.is_tracked(known)


def test_what_was_not_done_cannot_be_acknowledged() -> None:
    history = History()
    session = history.open()
    history.write(session, 1, acknowledged=99)
    assert history.write(session, 1).replayed
    history.write(session, 2, acknowledged=0)
    assert history.write(session, 2).replayed


def test_requests_that_differ_have_fingerprints_that_differ() -> None:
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
    history = History()
    session = history.open()
    other = History()
    assert other.open() == session
    history.write(session, 1, key=b"a")
    history.write(session, 2, key=b"b")
    log = history.log[1:]
    machine = StateMachine(other.store)
    assert [each and each.results[0].status for each in machine.apply(log)] == [Status.DONE] * 2
    assert machine.digest == history.machine.digest


@pytest.mark.parametrize("token", [0, TOKEN + 1])
def test_a_session_is_not_found_by_its_number_alone(token: int) -> None:
    """Numbers can be guessed, and another cluster has the same ones."""
    history = History()
    session = history.open()
    assert history.write(session, 1, token=token).status is Status.NO_SESSION
    assert history.version() == 0


def test_a_session_ends_when_it_is_closed() -> None:
    history = History()
    session = history.open()
    history.write(session, 1)
    assert history.do(CloseSession(session, TOKEN)) == [SessionResult(session, 0)]
    assert history.machine.session_count == 0
    assert history.write(session, 2).status is Status.NO_SESSION
    for command in (CloseSession(session, TOKEN), KeepAlive(session, TOKEN)):
        assert history.do(command) == [SessionResult(session, 0, Status.NO_SESSION)]
    assert history.version() == 1


def test_a_session_ends_when_its_time_is_up() -> None:
    history = History()
    session = history.open()
    history.pass_time(TTL_MS - 1)
    assert history.machine.session_count == 1
    history.pass_time(1001)
    assert history.machine.session_count == 0
    assert history.write(session, 1).status is Status.NO_SESSION


@pytest.mark.parametrize("used_by", ["a write", "a keep-alive"])
def test_a_session_in_use_does_not_end(used_by: str) -> None:
    history = History()
    session = history.open()
    for sequence in range(1, 6):
        history.pass_time(TTL_MS - 1000)
        if used_by == "a write":
            assert history.write(session, sequence).status is Status.DONE
        else:
            alive = history.do(KeepAlive(session, TOKEN))
            assert alive == [SessionResult(session, TTL_MS)]
    history.pass_time(TTL_MS + 1000)
    assert history.machine.session_count == 0


def test_keeping_a_session_alive_forgets_no_answer() -> None:
    history = History()
    session = history.open()
    history.write(session, 1)
    history.do(KeepAlive(session, TOKEN))
    assert history.write(session, 1).replayed


def test_a_new_leader_gives_each_session_its_whole_time_again() -> None:
    history = History()
    session = history.open()
    history.pass_time(TTL_MS - 1000)
    history.term = 2
    history.pass_time(TTL_MS - 1000)
    assert history.write(session, 1).status is Status.DONE


def test_the_clock_never_goes_back() -> None:
    history = History()
    session = history.open()
    history.pass_time(5000)
    history.clock_ms = 2
    history.do()
    assert history.machine.clock_ms == 5001
    history.clock_ms = 5001 + TTL_MS + 1000
    history.do()
    assert history.write(session, 1).status is Status.NO_SESSION


def test_the_one_unused_for_longest_makes_room() -> None:
    """A restart does not change the order."""
    history = History()
    first, second, third = (history.open(max_sessions=3) for _ in range(3))
    history.write(first, 1)
    history.do(KeepAlive(third, TOKEN))
    history.machine = StateMachine(history.store)
    fourth = history.open(max_sessions=3)  # evicts `second`
    fifth = history.open(max_sessions=3)  # evicts `first`
    statuses = {session: history.write(session, 2).status for session in (first, second, third)}
    assert statuses == {
        first: Status.NO_SESSION,
        second: Status.NO_SESSION,
        third: Status.SEQUENCE_GAP,
    }
    assert [history.write(session, 1).status for session in (fourth, fifth)] == [Status.DONE] * 2


def test_who_was_used_since_others_made_room_does_not() -> None:
    history = History()
    sessions = [history.open(max_sessions=4) for _ in range(4)]
    history.open(max_sessions=4)  # evicts the first
    history.write(sessions[1], 1)
    history.do(CloseSession(sessions[2], TOKEN))
    history.open(max_sessions=4)
    history.open(max_sessions=4)  # evicts the last of ``sessions``
    statuses = [history.write(session, 2).status for session in sessions]
    assert statuses == [Status.NO_SESSION, Status.DONE, Status.NO_SESSION, Status.NO_SESSION]


def test_the_order_of_use_does_not_depend_on_how_the_log_is_cut() -> None:
    history = History()
    first, second = history.open(), history.open()
    for session, sequence in ((first, 1), (second, 1), (first, 2)):
        history.write(session, sequence)
    history.open(max_sessions=2)  # evicts `second`
    for cut in (0, 2):
        whole = History()
        whole.machine.apply(history.log[:cut])
        whole.machine.apply(history.log[cut:])
        assert whole.store.records == history.store.records
        whole.log = history.log.copy()
        assert whole.write(first, 3).status is Status.DONE
        assert whole.write(second, 2).status is Status.NO_SESSION


def test_many_sessions_may_be_opened_and_lost_in_one_batch() -> None:
    """The order of use is that of the commands."""
    history = History()
    kept = history.open(max_sessions=2)
    results = history.do(*(OpenSession(TTL_MS, TOKEN, 2) for _ in range(4)))
    numbers = [each.number for each in results if isinstance(each, SessionResult)]
    assert len(set(numbers)) == 4
    assert history.machine.session_count == 2
    assert history.write(kept, 1).status is Status.NO_SESSION
    assert history.write(numbers[1], 1).status is Status.NO_SESSION
    assert history.write(numbers[2], 1).status is Status.DONE


def test_a_restart_finds_the_sessions_as_they_are_after_any_entry() -> None:
    history = History()
    kept = [history.open() for _ in range(5)]
    for entries in range(100):
        session = kept[entries % 3]
        if entries % 20 == 7:
            history.do(CloseSession(session, TOKEN), KeepAlive(kept[3], TOKEN))
            kept[entries % 3] = history.open(max_sessions=4)
        history.write(session, entries, key=b"%d" % entries)
        history.write(kept[entries % 5], 1 + entries // 5)
        found = StateMachine(history.store)
        assert found._sessions._by_id == history.machine._sessions._by_id
        if entries % 10 == 0:
            history.machine = found


@pytest.mark.parametrize("owner", [b"", b"billing", b"o" * 255])
def test_a_session_has_the_owner_that_opened_it_for_good(owner: bytes) -> None:
    history = History(has_revisions=True)
    history.do(OpenSession(TTL_MS, TOKEN, 9, 5, owner))

    def is_known() -> bool:
        known = [machine.session(5) for machine in (history.machine, StateMachine(history.store))]
        return {each and each.owner for each in known} == {owner}

    assert is_known()
    for sequence in (1, 2, 3):
        history.write(5, sequence)
        assert is_known()
    by = Lifetime(session=session_id(5, TOKEN))
    history.do(KeepAlive(5, TOKEN), Write(b"held", b"v", lifetime=by))
    assert is_known()
    history.machine = StateMachine(history.store)
    assert history.write(5, 3).replayed
    history.machine.prepare([entry_of(len(history.log) + 1, CloseSession(5))])
    assert is_known()
    history.do(CloseSession(5))
    assert history.machine.get(b"held") is None


def test_what_could_not_be_stored_has_not_happened() -> None:
    """The call may then be retried."""
    history = History()
    used, ended = history.open(), history.open()
    history.write(used, 1)
    index, once = len(history.log) + 1, SessionSequence(session_id(used, TOKEN), 2, 1, 5)
    commands = (Write(b"k", b"v", None, once), CloseSession(ended, TOKEN), OpenSession(9, 9, 9))
    entry = entry_of(index, *commands, clock_ms=1)
    history.store.refuse_writes = True
    with pytest.raises(OSError, match="space"):
        history.machine.apply([entry])
    assert history.machine.session_count == 2
    history.store.refuse_writes = False
    (outcome,) = history.machine.apply([entry])
    assert outcome is not None
    assert [result.status for result in outcome.results] == [Status.DONE] * 3
    assert StateMachine(history.store).session_count == history.machine.session_count == 2


@pytest.mark.parametrize(
    "spoil",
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
def test_a_damaged_session_is_not_passed_over(spoil: object, owner: bytes) -> None:
    """Ignoring it could apply a write twice."""
    assert callable(spoil)
    history = History(has_revisions=True)
    history.do(OpenSession(TTL_MS, TOKEN, 9, 5, owner))
    history.write(5, 1)
    (key,) = (key for key in history.store.records if key.startswith(b"s"))
    history.store.records[key] = spoil(history.store.records[key])
    with pytest.raises(MalformedStateError, match=r"session|cached result"):
        StateMachine(history.store)


def test_nothing_is_due_where_there_is_nothing() -> None:
    """The leader of an idle cluster then has no reason to append entries."""
    history = History()
    assert history.machine.earliest_expiry_ms > 10**15
    history.open()
    assert history.machine.earliest_expiry_ms <= 1 + TTL_MS
    history.pass_time(TTL_MS + 1000)
    assert history.machine.earliest_expiry_ms > 10**15
