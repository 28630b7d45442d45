"""Expiry of keys that have a TTL or are attached to a session."""

from __future__ import annotations

import pytest

from anchor.fsm import (
    MAX_ATTACHED,
    AbortReason,
    CloseSession,
    Condition,
    DeleteRange,
    Expiry,
    KeepAlive,
    Lifetime,
    MalformedPayloadError,
    MalformedStateError,
    OpenSession,
    Put,
    Result,
    SessionResult,
    SessionSequence,
    StateMachine,
    Status,
    Transaction,
    Write,
    check_batch,
    encode_batch,
    encode_command,
    export_entries,
    has_expired,
    lifetime_of_write,
    session_id,
)
from anchor.fsm.apply import expiry
from anchor.fsm.encoding import commands as codec
from anchor.fsm.encoding.session_records import AttachedKeys
from tests.fsm.entries import entry_of
from tests.fsm.history import TOKEN, TTL_MS, History
from tests.fsm.places import check_places


def history_of(*writes: Write) -> History:
    """Return a driver with revisions enabled and these writes applied."""
    history = History(has_revisions=True)
    for write in writes:
        assert history.write_once(write).status is Status.DONE
    return history


def ended(history: History) -> list[tuple[int, bytes]]:
    """Return the revision and key of every expiry, as a watch would report them."""
    return [
        (revision, stored_key[1:])
        for changes in reversed(list(history.machine.recent.after(history.machine.recent.since)))
        for revision, stored_key, after, before in changes
        if after is None and before is not None and has_expired(before)
    ]


def by(session: int, token: int = TOKEN) -> Lifetime:
    """Return the lifetime that attaches a key to this session."""
    return Lifetime(session=session_id(session, token))


def test_a_key_ends_when_its_time_is_up() -> None:
    history = history_of(Write(b"k", b"v", lifetime=Lifetime(TTL_MS)))
    history.pass_time(TTL_MS - 1)
    assert history.machine.get(b"k") is not None
    history.pass_time(1000)
    assert history.machine.get(b"k") is None
    assert ended(history) == [(3, b"k")]
    check_places(history.store.records)


def test_each_write_starts_the_time_anew_and_costs_one_record() -> None:
    history = history_of(Write(b"k", b"1", lifetime=Lifetime(TTL_MS)))
    places = [key for key in history.store.records if key.startswith(b"t")]
    for number in range(2, 9):
        history.pass_time(900)
        history.write_once(Write(b"k", b"%d" % number, lifetime=Lifetime(TTL_MS)))
    assert [key for key in history.store.records if key.startswith(b"t")] == places
    history.pass_time(TTL_MS - 1000)
    assert history.machine.get(b"k") is not None
    assert [key for key in history.store.records if key.startswith(b"t")] != places
    revision = history.machine.revision
    history.pass_time(2000)
    assert ended(history) == [(revision + 1, b"k")]


@pytest.mark.parametrize("shorter_ms", [1000, 5000])
def test_a_shorter_time_holds_at_once(shorter_ms: int) -> None:
    history = history_of(
        Write(b"k", b"v", lifetime=Lifetime(TTL_MS)),
        Write(b"k", b"v", lifetime=Lifetime(shorter_ms)),
    )
    check_places(history.store.records)
    history.pass_time(shorter_ms + 1000)
    assert history.machine.get(b"k") is None


def test_a_write_that_says_nothing_makes_a_key_that_stays() -> None:
    history = history_of(
        Write(b"stays", b"v", lifetime=Lifetime(TTL_MS)),
        Write(b"stays", b"v"),
        Write(b"gone", b"v", lifetime=Lifetime(TTL_MS)),
        Write(b"gone", None),
    )
    check_places(history.store.records)
    assert not [key for key in history.store.records if key.startswith(b"t")]
    history.pass_time(10 * TTL_MS)
    found = history.machine.get(b"stays")
    assert found is not None
    assert (found.version, found.expiry) == (2, None)
    assert ended(history) == []


def test_a_new_leader_gives_each_key_its_whole_time_again() -> None:
    history = history_of(Write(b"k", b"v", lifetime=Lifetime(TTL_MS)))
    history.pass_time(TTL_MS - 1000)
    history.term = 2
    history.pass_time(TTL_MS - 1000)
    found = history.machine.get(b"k")
    assert found is not None
    assert found.expiry is not None
    assert history.machine.expires_at_ms(found.expiry) == TTL_MS - 1000 + 1 + TTL_MS
    history.pass_time(2000)
    assert history.machine.get(b"k") is None


def test_the_keys_of_a_session_end_with_it_in_one_revision() -> None:
    history = history_of()
    sessions = history.open(), history.open()
    for session in sessions:
        for key in (b"a", b"b", b"c"):
            history.write_once(Write(key + b"%d" % session, b"v", lifetime=by(session)))
    check_places(history.store.records)
    found = history.machine.get(b"a%d" % sessions[0])
    assert found is not None
    assert found.expiry == Expiry(session=session_id(sessions[0], TOKEN))
    assert history.machine.expires_at_ms(found.expiry) == 1 + TTL_MS
    before = history.machine.revision
    assert history.do(CloseSession(sessions[0], TOKEN)) == [SessionResult(sessions[0], 0)]
    history.pass_time(TTL_MS + 1000)
    assert ended(history) == [
        (before + 1 + place, key + b"%d" % session)
        for place, session in enumerate(sessions)
        for key in (b"a", b"b", b"c")
    ]
    assert history.machine.expires_at_ms(found.expiry) is None
    check_places(history.store.records)


def test_a_session_may_end_in_the_entry_that_gives_it_keys() -> None:
    for entries_a_write in (1, 9):
        history = history_of()
        history.machine = StateMachine(history.store, entries_a_write)
        session = history.open()
        keys = [Write(b"%d" % number, b"v", lifetime=by(session)) for number in range(4)]
        history.do(*keys[:2])
        history.do(*keys[2:], CloseSession(session, TOKEN))
        assert ended(history) == [(history.machine.revision, key) for key, *_ in keys]
        history.machine.flush()
        check_places(history.store.records)


def test_a_key_goes_from_one_session_to_another_and_away() -> None:
    history = history_of()
    first, second = history.open(ttl_ms=1000), history.open()
    for ends in (by(first), by(second)):
        history.write_once(Write(b"moves", b"v", lifetime=ends))
    for last in (by(first), Lifetime(TTL_MS), None):
        history.write_once(Write(b"stays", b"v", lifetime=last))
        check_places(history.store.records)
    history.write_once(Write(b"moves", b"longer", lifetime=by(second)))
    check_places(history.store.records)
    history.pass_time(3000)
    assert ended(history) == []
    history.pass_time(TTL_MS)
    assert [key for _, key in ended(history)] == [b"moves"]


@pytest.mark.parametrize("once", ["in a session", "by key", "not"])
def test_nothing_is_written_with_a_session_that_has_ended(once: str) -> None:
    """A retry gets the same result."""
    history = history_of()
    session = history.open()
    place = {
        "in a session": SessionSequence(session_id(session, TOKEN), 1, 1, 5),
        "by key": None,
        "not": None,
    }[once]
    write = Write(b"k", b"v", None, place, by(session, TOKEN + 1))
    if once == "by key":
        result = history.write_by_key(b"x", ends=write.lifetime)
        assert history.write_by_key(b"x", ends=write.lifetime) == result._replace(replayed=True)
    else:
        result = history.write_once(write)
    assert (result.status, result.version) == (Status.ABORTED, AbortReason.NO_SESSION)
    assert history.machine.get(b"k") is None


def test_a_renewal_is_the_same_whoever_reads_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """Which decoder a member uses depends on its layout cache."""
    found = []
    for _ in range(2):
        history = history_of()
        for ttl_ms in (5000, 9000, 1000, 5000):
            history.pass_time(300)
            history.write_once(Write(b"k", b"%d" % ttl_ms, lifetime=Lifetime(ttl_ms)))
            check_places(history.store.records)
        found.append(history.store.records)
        monkeypatch.setattr(codec, "read_writes", lambda _: ([], 0))
    assert found[0] == found[1]


def test_a_condition_holds_for_a_key_that_ends_too() -> None:
    history = history_of(Write(b"k", b"v", lifetime=Lifetime(TTL_MS)))
    failed = history.write_once(Write(b"k", b"w", Condition(absent=True), None, Lifetime(1)))
    assert (failed.status, failed.existed) == (Status.CONDITION_FAILED, True)
    history.pass_time(2000)
    found = history.machine.get(b"k")
    assert found is not None
    assert found.value == b"v"


def test_before_there_are_revisions_no_key_ends() -> None:
    """Members of the first release may read such a log."""
    history = History()
    result = history.write_once(Write(b"k", b"v", lifetime=Lifetime(TTL_MS)))
    assert result.status is Status.ABORTED


def test_a_session_holds_so_much_and_no_more(monkeypatch: pytest.MonkeyPatch) -> None:
    """An attached key may be rewritten, and deleting it frees its share."""
    monkeypatch.setattr(expiry, "MAX_ATTACHED", AttachedKeys(2, 1000))
    history = history_of()
    session = history.open()

    def write(key: bytes, value: bytes = b"v") -> Status:
        return history.write_once(Write(key, value, lifetime=by(session))).status

    assert [write(key) for key in (b"a", b"b", b"c", b"a")] == [
        Status.DONE,
        Status.DONE,
        Status.ABORTED,
        Status.DONE,
    ]
    assert write(b"a", bytes(900)) is Status.ABORTED
    history.write_once(Write(b"b", None))
    assert write(b"a", bytes(900)) is Status.DONE
    both = Transaction((), (Put(b"a", b"", by(session)), Put(b"c", b"", by(session))))
    assert result_of(history, both).status is Status.DONE
    result = result_of(history, both._replace(success=(Put(b"d", b"", by(session)),)))
    assert (result.status, result.version) == (Status.ABORTED, AbortReason.SESSION_FULL)
    check_places(history.store.records)


def result_of(history: History, transaction: Transaction) -> Result:
    """Apply a transaction and return its result."""
    (result,) = history.do(transaction)
    assert isinstance(result, Result)
    return result


def test_a_transaction_keeps_or_changes_what_keys_end_by() -> None:
    history = history_of(Write(b"k", b"v", lifetime=Lifetime(TTL_MS)), Write(b"stays", b"v"))
    session = history.open()

    def ends_by(store: Put) -> Expiry | None:
        assert result_of(history, Transaction((), (store,))).status is Status.DONE
        found = history.machine.get(store.key)
        assert found is not None
        assert found.value == (store.value or b"v")
        return found.expiry

    place_ms = 1 + TTL_MS
    assert ends_by(Put(b"k", b"v", keeps_lifetime=True)) == Expiry(TTL_MS, 1, place_ms)
    assert ends_by(Put(b"k", None, keeps_lifetime=True)) == Expiry(TTL_MS, 1, place_ms)
    assert ends_by(Put(b"k", None, by(session))) == Expiry(session=session_id(session, TOKEN))
    assert ends_by(Put(b"k", b"v", keeps_lifetime=True)) == Expiry(
        session=session_id(session, TOKEN)
    )
    assert ends_by(Put(b"k", None)) is None
    assert ends_by(Put(b"stays", b"w", keeps_lifetime=True)) is None
    missing = result_of(history, Transaction((), (Put(b"nobody", b"v", keeps_lifetime=True),)))
    assert (missing.status, missing.version) == (Status.ABORTED, AbortReason.NO_VALUE)


def test_what_is_due_ends_a_part_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """A session's keys still expire together."""
    monkeypatch.setattr(expiry, "MAX_EXPIRED_PER_ENTRY", AttachedKeys(3, 1 << 20))
    history = history_of()
    sessions = [history.open(ttl_ms=1000) for _ in range(2)]
    for session in sessions:
        history.do(*(Write(b"%d %d" % (session, n), b"v", lifetime=by(session)) for n in range(4)))
    history.do(*(Write(b"%d" % number, b"v", lifetime=Lifetime(1000)) for number in range(5)))
    history.pass_time(3000)
    assert len(ended(history)) == 4 + 3
    left = [history.machine.has_more_to_expire]
    for expected in (4 + 4 + 5, 4 + 4 + 5):
        history.do()
        assert len(ended(history)) == expected
        left.append(history.machine.has_more_to_expire)
    assert left == [True, False, False]
    assert history.machine.earliest_expiry_ms > 10**15


def test_large_values_end_fewer_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """Their old records have to be written to the history."""
    monkeypatch.setattr(expiry, "MAX_EXPIRED_PER_ENTRY", AttachedKeys(100, 1500))
    history = history_of(
        *(Write(key, bytes(1000), lifetime=Lifetime(1000)) for key in (b"a", b"b", b"c"))
    )
    history.pass_time(3000)
    assert [key for _, key in ended(history)] == [b"a", b"b"]


def test_no_session_with_keys_makes_room() -> None:
    """If all sessions have keys, a new one is rejected."""
    history = history_of()
    holding, free = history.open(max_sessions=2), history.open(max_sessions=2)
    history.write_once(Write(b"k", b"v", lifetime=by(holding)))
    second = history.open(max_sessions=2)
    assert history.do(KeepAlive(free, TOKEN)) == [SessionResult(free, 0, Status.NO_SESSION)]
    history.write_once(Write(b"l", b"v", lifetime=by(second)))
    refused = [SessionResult(0, 0, Status.ABORTED)]
    assert history.do(OpenSession(TTL_MS, TOKEN, 2)) == refused
    history.machine = StateMachine(history.store)
    assert history.do(OpenSession(TTL_MS, TOKEN, 2)) == refused
    history.write_once(Write(b"k", None))  # now it has no keys and is the least recently used
    history.open(max_sessions=2)
    assert history.do(KeepAlive(holding, TOKEN)) == [SessionResult(holding, 0, Status.NO_SESSION)]
    check_places(history.store.records)


def test_what_was_undone_ends_when_it_would_have() -> None:
    history = history_of()
    session = history.open()
    history.write_once(Write(b"k", b"v", lifetime=by(session)))
    index = len(history.log) + 1
    ahead = [
        entry_of(index, clock_ms=500, has_revisions=True),
        entry_of(index + 1, Write(b"k", None), clock_ms=TTL_MS + 2000, term=2),
        entry_of(index + 2, CloseSession(session, TOKEN), term=2),
    ]
    history.machine.prepare(ahead)
    history.pass_time(TTL_MS + 1000)
    assert [key for _, key in ended(history)] == [b"k"]
    assert history.machine.session_count == 0


def test_sessions_that_come_and_go_leave_nothing_in_memory() -> None:
    history = history_of()
    for _ in range(300):
        history.do(CloseSession(history.open(), TOKEN))
    assert len(history.machine._sessions._expiry_heap) < 150


def test_the_past_shows_when_a_key_was_to_end() -> None:
    history = history_of(Write(b"k", b"v", lifetime=Lifetime(TTL_MS)), Write(b"k", b"w"))
    history.write_once(Write(b"k", b"x", lifetime=Lifetime(1000)))
    history.pass_time(2000)
    endings = [history.machine.get_as_of(b"k", revision) for revision in range(2, 6)]
    assert [each and (each.value, each.expiry and each.expiry.ttl_ms) for each in endings] == [
        (b"v", TTL_MS),
        (b"w", None),
        (b"x", 1000),
        None,
    ]


def test_a_restart_finds_what_ends_next() -> None:
    history = history_of(Write(b"k", b"v", lifetime=Lifetime(TTL_MS)))
    assert StateMachine(history.store).earliest_expiry_ms == 1 + TTL_MS


def test_a_damaged_record_of_a_key_that_ends_is_not_passed_over() -> None:
    """It could otherwise be mistaken for a permanent key."""
    history = history_of(Write(b"k", b"", lifetime=Lifetime(TTL_MS)))
    for damaged in (history.store.records[b"kk"][:-1], b"\x05" + bytes(80)):
        history.store.records[b"kk"] = damaged
        with pytest.raises(MalformedStateError, match="a value record"):
            StateMachine(history.store).get(b"k")


@pytest.mark.parametrize(
    "command",
    [
        pytest.param(Write(b"k", b"", lifetime=Lifetime(2**62)), id="TTL too long"),
        pytest.param(Write(b"k", b"v", lifetime=Lifetime(0, b"short")), id="invalid session ID"),
        pytest.param(Write(b"k", None, lifetime=Lifetime(1)), id="deleted"),
        pytest.param(
            Transaction((), (Put(b"k", b"v", Lifetime(1, bytes(16))),)), id="TTL and session"
        ),
    ],
)
def test_what_makes_no_sense_is_refused_before_it_is_proposed(command: Write) -> None:
    """Once committed, it would stop every member."""
    with pytest.raises(MalformedPayloadError, match="TTL"):
        check_batch(encode_batch(0, 0, [encode_command(command)]))


def test_a_transaction_is_read_as_it_was_written() -> None:
    stores = (
        Put(b"a", b"v", Lifetime(5)),
        Put(b"b", None, Lifetime(0, bytes(16))),
        Put(b"c", b"v", None, keeps_lifetime=True),
    )
    check_batch(encode_batch(0, 0, [encode_command(Transaction((), stores, (DeleteRange(b"a"),)))]))


def test_what_ends_is_not_exported() -> None:
    """An import would make them permanent."""
    history = history_of(Write(b"ends", b"v", lifetime=Lifetime(1000)), Write(b"stays", b"v"))
    assert list(export_entries(history.store, b"")) == [(b"stays", b"v")]


def test_a_closed_session_is_nothing_to_wait_for() -> None:
    history = history_of()
    history.do(CloseSession(history.open(), TOKEN))
    assert history.machine.earliest_expiry_ms > 10**15


def test_who_asked_for_many_writes_learns_which_could_not_be_done() -> None:
    history = history_of()
    writes = [Write(b"a", b"v"), Write(b"b", b"v", lifetime=by(1)), Write(b"c", b"v")]
    commands = [encode_command(write) for write in writes]
    outcomes = history.machine.apply(
        [entry_of(index, *writes[:count]) for index, count in ((1, 1), (2, 3))]
    )
    assert [each and each.first_aborted() for each in outcomes] == [
        None,
        (1, AbortReason.NO_SESSION),
    ]
    assert list(map(lifetime_of_write, commands)) == [None, by(1), None]


def test_the_bounds_are_those_of_one_command() -> None:
    assert MAX_ATTACHED == (10_000, 16 << 20)
