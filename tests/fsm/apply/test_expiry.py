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
from anchor.fsm.encoding import batches
from anchor.fsm.encoding.session_records import AttachedKeys
from tests.fsm.expiry_index import check_expiry_index
from tests.support.fsm.driver import TOKEN, TTL_MS, Driver
from tests.support.fsm.entries import entry_of


def driver_with(*writes: Write) -> Driver:
    """Return a driver with revisions enabled and these writes applied."""
    driver = Driver(has_revisions=True)
    for write in writes:
        assert driver.apply_write(write).status is Status.DONE
    return driver


def expired_keys(driver: Driver) -> list[tuple[int, bytes]]:
    """Return the revision and key of every expiry, as a watch would report them."""
    return [
        (revision, stored_key[1:])
        for changes in reversed(list(driver.machine.recent.after(driver.machine.recent.since)))
        for revision, stored_key, after, before in changes
        if after is None and before is not None and has_expired(before)
    ]


def attached_to(session: int, token: int = TOKEN) -> Lifetime:
    """Return the lifetime that attaches a key to this session."""
    return Lifetime(session=session_id(session, token))


def test_a_key_expires_within_one_second_after_its_ttl() -> None:
    driver = driver_with(Write(b"k", b"v", lifetime=Lifetime(TTL_MS)))
    driver.advance_clock(TTL_MS - 1)
    assert driver.machine.get(b"k") is not None
    driver.advance_clock(1000)
    assert driver.machine.get(b"k") is None
    assert expired_keys(driver) == [(3, b"k")]
    check_expiry_index(driver.store.records)


def test_a_rewrite_restarts_the_ttl_without_moving_the_queue_entry() -> None:
    driver = driver_with(Write(b"k", b"1", lifetime=Lifetime(TTL_MS)))
    queue_keys = [key for key in driver.store.records if key.startswith(b"t")]
    for number in range(2, 9):
        driver.advance_clock(900)
        driver.apply_write(Write(b"k", b"%d" % number, lifetime=Lifetime(TTL_MS)))
    assert [key for key in driver.store.records if key.startswith(b"t")] == queue_keys
    driver.advance_clock(TTL_MS - 1000)
    assert driver.machine.get(b"k") is not None
    assert [key for key in driver.store.records if key.startswith(b"t")] != queue_keys
    revision = driver.machine.revision
    driver.advance_clock(2000)
    assert expired_keys(driver) == [(revision + 1, b"k")]


@pytest.mark.parametrize("shorter_ms", [1000, 5000])
def test_a_shorter_ttl_takes_effect_immediately(shorter_ms: int) -> None:
    driver = driver_with(
        Write(b"k", b"v", lifetime=Lifetime(TTL_MS)),
        Write(b"k", b"v", lifetime=Lifetime(shorter_ms)),
    )
    check_expiry_index(driver.store.records)
    driver.advance_clock(shorter_ms + 1000)
    assert driver.machine.get(b"k") is None


def test_a_plain_put_or_delete_removes_the_ttl() -> None:
    driver = driver_with(
        Write(b"stays", b"v", lifetime=Lifetime(TTL_MS)),
        Write(b"stays", b"v"),
        Write(b"gone", b"v", lifetime=Lifetime(TTL_MS)),
        Write(b"gone", None),
    )
    check_expiry_index(driver.store.records)
    assert not [key for key in driver.store.records if key.startswith(b"t")]
    driver.advance_clock(10 * TTL_MS)
    found = driver.machine.get(b"stays")
    assert found is not None
    assert (found.version, found.expiry) == (2, None)
    assert expired_keys(driver) == []


def test_an_election_restarts_ttls_while_grace_is_unlimited() -> None:
    driver = driver_with(Write(b"k", b"v", lifetime=Lifetime(TTL_MS)))
    driver.advance_clock(TTL_MS - 1000)
    driver.term = 2
    driver.advance_clock(TTL_MS - 1000)
    found = driver.machine.get(b"k")
    assert found is not None
    assert found.expiry is not None
    assert driver.machine.expires_at_ms(found.expiry) == TTL_MS - 1000 + 1 + TTL_MS
    driver.advance_clock(2000)
    assert driver.machine.get(b"k") is None


def test_a_sessions_keys_are_deleted_at_one_revision_on_expiry_or_close() -> None:
    driver = driver_with()
    sessions = driver.open(), driver.open()
    for session in sessions:
        for key in (b"a", b"b", b"c"):
            driver.apply_write(Write(key + b"%d" % session, b"v", lifetime=attached_to(session)))
    check_expiry_index(driver.store.records)
    found = driver.machine.get(b"a%d" % sessions[0])
    assert found is not None
    assert found.expiry == Expiry(session=session_id(sessions[0], TOKEN))
    assert driver.machine.expires_at_ms(found.expiry) == 1 + TTL_MS
    before = driver.machine.revision
    closed = SessionResult(sessions[0], 0, revision=before + 1)
    assert driver.execute(CloseSession(sessions[0], TOKEN)) == [closed]
    driver.advance_clock(TTL_MS + 1000)
    assert expired_keys(driver) == [
        (before + 1 + position, key + b"%d" % session)
        for position, session in enumerate(sessions)
        for key in (b"a", b"b", b"c")
    ]
    assert driver.machine.expires_at_ms(found.expiry) is None
    check_expiry_index(driver.store.records)


def test_a_session_may_be_closed_while_its_keys_are_still_buffered() -> None:
    for entries_per_write in (1, 9):
        driver = driver_with()
        driver.machine = StateMachine(driver.store, entries_per_write)
        session = driver.open()
        keys = [Write(b"%d" % number, b"v", lifetime=attached_to(session)) for number in range(4)]
        driver.execute(*keys[:2])
        driver.execute(*keys[2:], CloseSession(session, TOKEN))
        assert expired_keys(driver) == [(driver.machine.revision, key) for key, *_ in keys]
        driver.machine.flush()
        check_expiry_index(driver.store.records)


def test_a_key_has_the_lifetime_of_its_last_write() -> None:
    driver = driver_with()
    first, second = driver.open(ttl_ms=1000), driver.open()
    for lifetime in (attached_to(first), attached_to(second)):
        driver.apply_write(Write(b"moves", b"v", lifetime=lifetime))
    for last in (attached_to(first), Lifetime(TTL_MS), None):
        driver.apply_write(Write(b"stays", b"v", lifetime=last))
        check_expiry_index(driver.store.records)
    driver.apply_write(Write(b"moves", b"longer", lifetime=attached_to(second)))
    check_expiry_index(driver.store.records)
    driver.advance_clock(3000)
    assert expired_keys(driver) == []
    driver.advance_clock(TTL_MS)
    assert [key for _, key in expired_keys(driver)] == [b"moves"]


@pytest.mark.parametrize("dedup_kind", ["in a session", "by key", "not"])
def test_a_put_attached_to_an_unknown_session_is_aborted(dedup_kind: str) -> None:
    """A retry gets the same result."""
    driver = driver_with()
    session = driver.open()
    dedup = {
        "in a session": SessionSequence(session_id(session, TOKEN), 1, 1, 5),
        "by key": None,
        "not": None,
    }[dedup_kind]
    write = Write(b"k", b"v", None, dedup, attached_to(session, TOKEN + 1))
    if dedup_kind == "by key":
        result = driver.write_by_key(b"x", lifetime=write.lifetime)
        assert driver.write_by_key(b"x", lifetime=write.lifetime) == result._replace(replayed=True)
    else:
        result = driver.apply_write(write)
    assert result.abort_reason is AbortReason.NO_SESSION
    assert driver.machine.get(b"k") is None


def test_a_renewal_has_the_same_effect_with_either_decoder(monkeypatch: pytest.MonkeyPatch) -> None:
    """Which decoder a member uses depends on its layout cache."""
    found = []
    for _ in range(2):
        driver = driver_with()
        for ttl_ms in (5000, 9000, 1000, 5000):
            driver.advance_clock(300)
            driver.apply_write(Write(b"k", b"%d" % ttl_ms, lifetime=Lifetime(ttl_ms)))
            check_expiry_index(driver.store.records)
        found.append(driver.store.records)
        monkeypatch.setattr(batches, "read_writes", lambda _: ([], 0))
    assert found[0] == found[1]


def test_a_failed_condition_leaves_the_ttl_unchanged() -> None:
    driver = driver_with(Write(b"k", b"v", lifetime=Lifetime(TTL_MS)))
    failed = driver.apply_write(Write(b"k", b"w", Condition(absent=True), None, Lifetime(1)))
    assert (failed.status, failed.existed) == (Status.CONDITION_FAILED, True)
    driver.advance_clock(2000)
    found = driver.machine.get(b"k")
    assert found is not None
    assert found.value == b"v"


def test_expiring_keys_need_revisions() -> None:
    """Members of the first release may read such a log."""
    driver = Driver()
    result = driver.apply_write(Write(b"k", b"v", lifetime=Lifetime(TTL_MS)))
    assert result.status is Status.ABORTED


def test_a_sessions_keys_are_limited_in_count_and_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    """An attached key may be rewritten, and deleting it frees its share."""
    monkeypatch.setattr(expiry, "MAX_ATTACHED", AttachedKeys(2, 1000))
    driver = driver_with()
    session = driver.open()

    def write(key: bytes, value: bytes = b"v") -> Status:
        return driver.apply_write(Write(key, value, lifetime=attached_to(session))).status

    assert [write(key) for key in (b"a", b"b", b"c", b"a")] == [
        Status.DONE,
        Status.DONE,
        Status.ABORTED,
        Status.DONE,
    ]
    assert write(b"a", bytes(900)) is Status.ABORTED
    driver.apply_write(Write(b"b", None))
    assert write(b"a", bytes(900)) is Status.DONE
    both = Transaction(
        (), (Put(b"a", b"", attached_to(session)), Put(b"c", b"", attached_to(session)))
    )
    assert apply_transaction(driver, both).status is Status.DONE
    result = apply_transaction(
        driver, both._replace(success=(Put(b"d", b"", attached_to(session)),))
    )
    assert result.abort_reason is AbortReason.SESSION_FULL
    check_expiry_index(driver.store.records)


def apply_transaction(driver: Driver, transaction: Transaction) -> Result:
    """Apply a transaction and return its result."""
    (result,) = driver.execute(transaction)
    assert isinstance(result, Result)
    return result


def test_a_put_in_a_transaction_keeps_or_replaces_the_lifetime() -> None:
    driver = driver_with(Write(b"k", b"v", lifetime=Lifetime(TTL_MS)), Write(b"stays", b"v"))
    session = driver.open()

    def expiry_after(store: Put) -> Expiry | None:
        assert apply_transaction(driver, Transaction((), (store,))).status is Status.DONE
        found = driver.machine.get(store.key)
        assert found is not None
        assert found.value == (store.value or b"v")
        return found.expiry

    due_ms = 1 + TTL_MS
    assert expiry_after(Put(b"k", b"v", keeps_lifetime=True)) == Expiry(TTL_MS, 1, due_ms)
    assert expiry_after(Put(b"k", None, keeps_lifetime=True)) == Expiry(TTL_MS, 1, due_ms)
    assert expiry_after(Put(b"k", None, attached_to(session))) == Expiry(
        session=session_id(session, TOKEN)
    )
    assert expiry_after(Put(b"k", b"v", keeps_lifetime=True)) == Expiry(
        session=session_id(session, TOKEN)
    )
    assert expiry_after(Put(b"k", None)) is None
    assert expiry_after(Put(b"stays", b"w", keeps_lifetime=True)) is None
    missing = apply_transaction(
        driver, Transaction((), (Put(b"nobody", b"v", keeps_lifetime=True),))
    )
    assert missing.abort_reason is AbortReason.NO_VALUE


def test_expiry_is_spread_over_several_entries(monkeypatch: pytest.MonkeyPatch) -> None:
    """A session's keys still expire together."""
    monkeypatch.setattr(expiry, "MAX_EXPIRED_PER_ENTRY", AttachedKeys(3, 1 << 20))
    driver = driver_with()
    sessions = [driver.open(ttl_ms=1000) for _ in range(2)]
    for session in sessions:
        driver.execute(
            *(Write(b"%d %d" % (session, n), b"v", lifetime=attached_to(session)) for n in range(4))
        )
    driver.execute(*(Write(b"%d" % number, b"v", lifetime=Lifetime(1000)) for number in range(5)))
    driver.advance_clock(3000)
    assert len(expired_keys(driver)) == 4 + 3
    left = [driver.machine.has_more_to_expire]
    for expected in (4 + 4 + 5, 4 + 4 + 5):
        driver.execute()
        assert len(expired_keys(driver)) == expected
        left.append(driver.machine.has_more_to_expire)
    assert left == [True, False, False]
    assert driver.machine.earliest_expiry_ms > 10**15


def test_fewer_large_values_expire_per_entry(monkeypatch: pytest.MonkeyPatch) -> None:
    """Their old records have to be written to the history."""
    monkeypatch.setattr(expiry, "MAX_EXPIRED_PER_ENTRY", AttachedKeys(100, 1500))
    driver = driver_with(
        *(Write(key, bytes(1000), lifetime=Lifetime(1000)) for key in (b"a", b"b", b"c"))
    )
    driver.advance_clock(3000)
    assert [key for _, key in expired_keys(driver)] == [b"a", b"b"]


def test_a_session_with_keys_is_never_evicted() -> None:
    """If all sessions have keys, a new one is rejected."""
    driver = driver_with()
    with_key, free = driver.open(max_sessions=2), driver.open(max_sessions=2)
    driver.apply_write(Write(b"k", b"v", lifetime=attached_to(with_key)))
    second = driver.open(max_sessions=2)
    assert driver.execute(KeepAlive(free, TOKEN)) == [SessionResult(free, 0, Status.NO_SESSION)]
    driver.apply_write(Write(b"l", b"v", lifetime=attached_to(second)))
    rejected = [SessionResult(0, 0, Status.ABORTED)]
    assert driver.execute(OpenSession(TTL_MS, TOKEN, 2)) == rejected
    driver.machine = StateMachine(driver.store)
    assert driver.execute(OpenSession(TTL_MS, TOKEN, 2)) == rejected
    driver.apply_write(Write(b"k", None))  # now it has no keys and is the least recently used
    driver.open(max_sessions=2)
    assert driver.execute(KeepAlive(with_key, TOKEN)) == [
        SessionResult(with_key, 0, Status.NO_SESSION)
    ]
    check_expiry_index(driver.store.records)


def test_discarded_prepared_entries_do_not_affect_expiry() -> None:
    driver = driver_with()
    session = driver.open()
    driver.apply_write(Write(b"k", b"v", lifetime=attached_to(session)))
    index = len(driver.log) + 1
    ahead = [
        entry_of(index, clock_ms=500, has_revisions=True),
        entry_of(index + 1, Write(b"k", None), clock_ms=TTL_MS + 2000, term=2),
        entry_of(index + 2, CloseSession(session, TOKEN), term=2),
    ]
    driver.machine.prepare(ahead)
    driver.advance_clock(TTL_MS + 1000)
    assert [key for _, key in expired_keys(driver)] == [b"k"]
    assert driver.machine.session_count == 0


@pytest.mark.parametrize("command", [KeepAlive, CloseSession])
def test_prepared_entries_do_not_affect_the_reported_expiry_time(command) -> None:
    driver = driver_with()
    session = driver.open()
    driver.apply_write(Write(b"k", b"v", lifetime=attached_to(session)))
    machine = driver.machine
    expiry = machine.get(b"k").expiry
    committed_ms = machine.expires_at_ms(expiry)
    machine.prepare([entry_of(len(driver.log) + 1, command(session, TOKEN), clock_ms=500)])
    assert machine.expires_at_ms(expiry) == committed_ms


def test_closed_sessions_do_not_accumulate_in_the_expiry_heap() -> None:
    driver = driver_with()
    for _ in range(300):
        driver.execute(CloseSession(driver.open(), TOKEN))
    assert len(driver.machine._sessions._expiry_heap) < 150


def test_the_history_keeps_the_ttl_of_each_revision() -> None:
    driver = driver_with(Write(b"k", b"v", lifetime=Lifetime(TTL_MS)), Write(b"k", b"w"))
    driver.apply_write(Write(b"k", b"x", lifetime=Lifetime(1000)))
    driver.advance_clock(2000)
    versions = [driver.machine.get_as_of(b"k", revision) for revision in range(2, 6)]
    assert [each and (each.value, each.expiry and each.expiry.ttl_ms) for each in versions] == [
        (b"v", TTL_MS),
        (b"w", None),
        (b"x", 1000),
        None,
    ]


def test_the_next_expiry_is_known_after_a_restart() -> None:
    driver = driver_with(Write(b"k", b"v", lifetime=Lifetime(TTL_MS)))
    assert StateMachine(driver.store).earliest_expiry_ms == 1 + TTL_MS


def test_a_corrupt_expiring_record_is_an_error() -> None:
    """It could otherwise be mistaken for a permanent key."""
    driver = driver_with(Write(b"k", b"", lifetime=Lifetime(TTL_MS)))
    for damaged in (driver.store.records[b"kk"][:-1], b"\x05" + bytes(80)):
        driver.store.records[b"kk"] = damaged
        with pytest.raises(MalformedStateError, match="a value record"):
            StateMachine(driver.store).get(b"k")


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
def test_an_invalid_lifetime_is_rejected_before_it_is_proposed(command: Write) -> None:
    """Once committed, it would stop every member."""
    with pytest.raises(MalformedPayloadError, match="TTL"):
        check_batch(encode_batch(0, 0, [encode_command(command)]))


def test_a_transaction_with_all_kinds_of_lifetimes_passes_the_check() -> None:
    stores = (
        Put(b"a", b"v", Lifetime(5)),
        Put(b"b", None, Lifetime(0, bytes(16))),
        Put(b"c", b"v", None, keeps_lifetime=True),
    )
    check_batch(encode_batch(0, 0, [encode_command(Transaction((), stores, (DeleteRange(b"a"),)))]))


def test_expiring_keys_are_not_exported() -> None:
    """An import would make them permanent."""
    driver = driver_with(Write(b"ends", b"v", lifetime=Lifetime(1000)), Write(b"stays", b"v"))
    assert list(export_entries(driver.store, b"")) == [(b"stays", b"v")]


def test_a_closed_session_does_not_count_as_the_next_expiry() -> None:
    driver = driver_with()
    driver.execute(CloseSession(driver.open(), TOKEN))
    assert driver.machine.earliest_expiry_ms > 10**15


def test_first_aborted_reports_the_position_and_reason() -> None:
    driver = driver_with()
    writes = [Write(b"a", b"v"), Write(b"b", b"v", lifetime=attached_to(1)), Write(b"c", b"v")]
    commands = [encode_command(write) for write in writes]
    outcomes = driver.machine.apply(
        [entry_of(index, *writes[:count]) for index, count in ((1, 1), (2, 3))]
    )
    assert [each and each.first_aborted() for each in outcomes] == [
        None,
        (1, AbortReason.NO_SESSION),
    ]
    assert list(map(lifetime_of_write, commands)) == [None, attached_to(1), None]


def test_a_session_may_hold_as_much_as_a_transaction_may_delete() -> None:
    assert MAX_ATTACHED == (10_000, 16 << 20)
