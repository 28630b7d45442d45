"""A session whose keys are purged in steps behaves like one whose keys are deleted at once."""

import random
from contextlib import suppress

import pytest

from anchor.fsm import (
    AbortReason,
    ChangedKeys,
    CloseSession,
    Compact,
    Comparison,
    DeleteRange,
    KeysAtRevision,
    Lifetime,
    LiveKeys,
    MalformedStateError,
    OpenSession,
    PurgeNeededError,
    Put,
    Relation,
    StateMachine,
    Status,
    Target,
    Transaction,
    Write,
    load_revocations,
    no_history_suffix,
    records_without_history,
    session_id,
)
from anchor.fsm.apply import batch, expiry
from anchor.fsm.apply.history import MIN_REVOCATION_KEPT_MS
from anchor.fsm.apply.kv import MAX_PURGED_BYTES
from anchor.fsm.encoding.session_records import AttachedKeys
from anchor.fsm.queries import HistorySource
from tests.fsm.expiry_index import check_expiry_index
from tests.support.fsm.purging import purging_all_sessions
from tests.support.fsm.revocations import KEYS, LEASE, apply_all, changes_after, entry, purge_all
from tests.support.fsm.separation import check_separated_member
from tests.support.fsm.stores import DictStore
from tests.support.plugins.seeds import FIRST_SEED


def random_command(rng, revision):
    key, number = rng.choice(KEYS), rng.randint(1, 2)
    lifetime = Lifetime(session=session_id(number))
    exists = Comparison(b"a", Target.VERSION, Relation.GREATER, 0, b"b")
    commands = {
        OpenSession(rng.choice((1000, 9000)), 1 + rng.getrandbits(60), 10, number): 4,
        Transaction(success=tuple(Put(each, b"t", lifetime) for each in rng.sample(KEYS, 5))): 4,
        Write(key, rng.randbytes(2), lifetime=lifetime): 3,
        Write(key, rng.randbytes(2)): 3,
        Write(key, None): 1,
        CloseSession(number): 2,
        Transaction((exists,), (Put(key, None),), (DeleteRange(key, b"b3", 2),)): 1,
        Compact(max(0, revision - rng.randint(0, 15))): 0.5,
    }
    return rng.choices(list(commands), list(commands.values()))[0]


def observe(machine, store, revision):
    live = LiveKeys(store, load_revocations(store))
    listing = KeysAtRevision(live, HistorySource(live), ChangedKeys(revision, b"k"))
    list(listing.scan_changes())
    return {
        "current": ([machine.get(key) for key in KEYS], machine.get_records(KEYS)),
        "old": [machine.get_as_of(key, revision) for key in KEYS],
        "deleted": [max(revision, machine.last_deletion(key, 2**60) or 0) for key in KEYS],
        "listed": (list(listing.iterate(b"k")), list(listing.iterate(b"ka", b"ka2"))),
        "changes": changes_after(machine, revision),
        "backup": [each for each in records_without_history(live) if each[0] != b"mapplied"],
    }


@pytest.mark.system
@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + 12))
def test_no_result_or_read_depends_on_the_progress_of_the_purge(seed, monkeypatch):
    monkeypatch.setattr(batch, "MIN_BULK_WRITES", 2)
    rng = random.Random(seed)
    stores = DictStore(), DictStore(), DictStore()
    at_once, eager, lazy = (StateMachine(store, 3) for store in stores)
    lazy.limit_apply(may_pause=seed % 2 == 0)
    clock_ms, log = 1, []
    for _ in range(60):
        entries = []
        for index in range(at_once.applied_index + 1, at_once.applied_index + rng.randint(2, 4)):
            clock_ms += rng.choice((0, 0, 700))
            commands = [random_command(rng, at_once.revision) for _ in range(rng.randint(1, 3))]
            entries.append(entry(index, *commands, clock_ms=clock_ms))
        log += entries
        expected = apply_all(at_once, entries)
        with purging_all_sessions(max_skipped_keys=seed % 3):
            lazy.prepare(entries[:1])
            if rng.random() < 0.3:
                lazy.purge()
            assert apply_all(lazy, entries) == apply_all(eager, entries) == expected
            purge_all(eager)
            assert (lazy.digest, lazy.compacted) == (eager.digest, eager.compacted)
            with suppress(PurgeNeededError):
                assert lazy.get_first(b"a") == at_once.get_first(b"a")
            everything = (b"", None), at_once.revision
            assert lazy.get_range(*everything) in (None, at_once.get_range(*everything))
            if rng.random() < 0.5:
                continue
            at_once.flush()
            lazy.flush()
            if rng.random() < 0.3:
                lazy.load(stores[2])
            revision = rng.randint(at_once.compacted, at_once.revision)
            assert observe(lazy, stores[2], revision) == observe(at_once, stores[0], revision)
    with purging_all_sessions():
        purge_all(lazy)
        assert stores[2].without_spans() == stores[1].without_spans()
        check_separated_member(log, seed)
        index = lazy.applied_index
        last = [entry(index + 1, Write(b"z", b"")), entry(index + 2, Compact(2**40))]
        apply_all(lazy, last)
        purge_all(lazy)
    check_expiry_index(stores[2].records)
    assert not [key for key in stores[2].records if key[:1] in b"dgr"]


def with_large_lease(value=bytes(300_000)):
    store = DictStore()
    machine = StateMachine(store)
    puts = [Write(key, value, lifetime=LEASE) for key in KEYS]
    machine.apply([entry(1, OpenSession(10**6, 7, 10, 1), *puts)])
    return machine, store


def test_each_step_copies_a_bounded_number_of_bytes():
    machine, _ = with_large_lease()
    before = machine.work_bytes
    machine.apply([entry(2, CloseSession(1))])
    assert machine.work_bytes - before < 100
    assert machine.keys_of_session(session_id(1, 7)) == []
    steps = [machine.work_bytes]
    while machine.purge():
        steps.append(machine.work_bytes)
        assert steps[-1] - steps[-2] < MAX_PURGED_BYTES + 300_100
    assert len(steps) == 4


def test_a_failed_step_is_repeated():
    machine, store = with_large_lease()
    machine.apply([entry(2, CloseSession(1))])
    store.fail_writes = True
    with pytest.raises(OSError, match="no space"):
        machine.purge()
    store.fail_writes = False
    purge_all(machine)
    assert not list(store.iterate(b"k"))


def test_a_range_that_ends_before_the_revoked_keys_does_not_wait_for_their_purge():
    machine, _ = with_large_lease(bytes(400_000))
    machine.apply([entry(2, Write(b"0", b""), CloseSession(1))])
    machine.limit_apply(may_pause=True)
    assert [key for key, _ in machine.get_range((b"0", b"1"), machine.revision)] == [b"0"]
    assert machine.apply([entry(3, Transaction(success=(DeleteRange(b"0", b"1"),)))])
    assert (machine.get(b"0"), machine.purge_steps) == (None, 0)
    assert not machine.apply([entry(4, Transaction(success=(DeleteRange(b"0", b"c"),)))])


def test_without_history_watchers_still_get_the_deletions_that_fit_in_memory():
    machine, _ = with_large_lease()
    before = machine.revision
    machine.apply([entry(2, CloseSession(1), suffix=no_history_suffix())])
    assert machine.has_changes_after(before)
    assert [change[1][1:] for change in changes_after(machine, before)] == KEYS


@pytest.mark.system
def test_without_history_the_keys_are_discarded_instead_of_moved():
    machine, store = with_large_lease(bytes(1_500_000))
    machine.apply([entry(2, CloseSession(1), suffix=no_history_suffix())])
    assert (machine.get(KEYS[0]), machine.compacted) == (None, machine.revision)
    assert not machine.has_changes_after(machine.revision - 1)
    purge_all(machine)
    assert sum(map(len, store.records.values())) < 1000


def test_the_size_limit_of_the_history_leaves_watchers_time_to_read_the_deletions():
    machine, _ = with_large_lease()
    machine.apply([entry(2, CloseSession(1)), entry(3, Write(b"z", b""))])
    revoked_at, limits = machine.revision - 1, Compact(kept_revisions=100, kept_bytes=1 << 20)
    assert machine.history_bytes() > 12 * 300_000
    changes = next(each for _, each in machine.changes_after(revoked_at - 1, (b"", None)) if each)
    machine.apply([entry(4, clock_ms=MIN_REVOCATION_KEPT_MS)])
    machine.apply([entry(5, machine.resolve_limits(limits))])
    assert changes.is_retained
    assert len(changes.page(b"k", b"")) == 1
    machine.apply([entry(6, clock_ms=MIN_REVOCATION_KEPT_MS + 1)])
    machine.apply([entry(7, machine.resolve_limits(limits))])
    assert (changes.is_retained, machine.compacted) == (False, revoked_at)
    assert machine.history_bytes() < 1000


def test_a_lack_of_disk_space_does_not_wait_for_watchers():
    """The clock stands still while a full disk rejects writes, so that wait might never end."""
    machine, _ = with_large_lease()
    machine.apply([entry(2, CloseSession(1)), entry(3, Write(b"z", b""))])
    machine.apply([entry(4, machine.resolve_limits(Compact(kept_bytes=1)))])
    assert machine.history_bytes() < 1000


def test_before_protocol_5_a_session_is_limited_and_ends_in_one_step(monkeypatch):
    monkeypatch.setattr(expiry, "MAX_ATTACHED", AttachedKeys(1, 1000))
    machine = StateMachine(DictStore())
    commands = OpenSession(1000, 7, 10, 1), *(Write(key, b"", lifetime=LEASE) for key in KEYS[:2])
    with purging_all_sessions():
        ((*_, full, _),) = apply_all(machine, [entry(1, *commands, CloseSession(1), suffix=b"")])
    assert (full.version, machine.revocations) == (AbortReason.SESSION_FULL, {})
    ((*_, accepted),) = apply_all(machine, [entry(2, *commands)])
    assert accepted.status is Status.DONE


def test_damaged_records_are_reported():
    machine, store = with_large_lease()
    machine.apply([entry(2, CloseSession(1))])
    del store.records[b"k" + KEYS[0]]
    with pytest.raises(MalformedStateError, match="is missing"):
        changes_after(machine, machine.revision - 1)
    store.records[b"r" + session_id(1, 7)] = b"\x02"
    with pytest.raises(MalformedStateError, match="revocation record"):
        StateMachine(store)
