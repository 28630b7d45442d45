"""Examples of MVCC history and compaction. ``test_history_model.py`` tests random logs."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import pytest

from anchor.fsm import (
    FROM_KEY,
    MAX_SCANNED_KEYS,
    AbortReason,
    BumpRevision,
    ChangedKeys,
    Compact,
    DeleteRange,
    KeysAtRevision,
    ListQuery,
    MalformedStateError,
    OpenSession,
    Put,
    Range,
    Result,
    SessionResult,
    SessionSequence,
    StateMachine,
    Status,
    Transaction,
    Write,
    decode_counts,
    list_keys,
    no_history_suffix,
    records_without_history,
    session_id,
)
from anchor.fsm.apply import history, txn
from anchor.fsm.encoding.records import unpack_header
from anchor.fsm.queries import HistorySource, catch_up
from tests.support.fsm.entries import BY_CLOCK, entry_of
from tests.support.fsm.mvcc import Member
from tests.support.fsm.stores import DictStore


def test_revisions_start_when_a_leader_enables_them() -> None:
    """Older keys keep their log indexes as revisions, and new revisions start far higher."""
    member = Member()
    member.execute(BumpRevision(5000), Write(b"old", b"1"), has_revisions=False)
    assert member.machine.revision == 0
    member.execute(Write(b"new", b"2"))
    old, new = member.machine.get(b"old"), member.machine.get(b"new")
    assert old is not None
    assert new is not None
    assert old.mod_revision == 1
    assert (member.machine.compacted, new.mod_revision) == (BY_CLOCK, BY_CLOCK + 1)


def test_compaction_is_immediate_but_trimming_is_incremental(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(history, "MAX_TRIMMED_RECORDS", 4)
    member = Member()
    member.put(*[b"k"] * 10)
    assert member.machine.history_bytes() > 0
    left = []
    compact = Compact(member.machine.revision)
    while member.machine.would_compact(compact):
        member.execute(compact)
        assert member.machine.compacted == member.machine.revision
        left.append(member.history_record_count())
    assert left == [7, 3, 1]  # the changes at the compaction revision stay
    member.put(b"k")
    member.execute(Compact(kept_bytes=1))
    assert member.history_record_count() == 1  # the newest changes are never removed
    member.put(b"k", b"k")
    member.execute(Compact(kept_bytes=1))
    assert member.machine.compacted == member.machine.revision - 1


def test_all_history_records_are_removed_once_history_is_disabled() -> None:
    member = Member()
    member.put(b"k")
    entry = entry_of(member.machine.applied_index + 1, Write(b"k", b"v"))
    member.machine.apply([replace(entry, payload=entry.payload + no_history_suffix())])
    assert member.machine.would_compact(Compact(kept_bytes=1))
    member.execute(Compact(kept_bytes=1))
    assert member.history_record_count() == 0
    assert not member.machine.would_compact(Compact(kept_bytes=1))


def test_changes_from_the_store_equal_those_from_memory() -> None:
    """This includes reads that start inside an entry and reads filtered by key."""
    member = Member()
    member.put(b"a", b"b")
    member.execute(Write(b"a", b"x"), Write(b"b", None), Transaction((), (Put(b"b", b"y"),)))
    restarted = StateMachine(member.store)
    for revision in range(1, 7):
        for wanted in ((b"a", b"a\0"), (b"b", b"c")):
            known, read = (
                [
                    change
                    for _, changes in machine.changes_after(revision, wanted)
                    for change in changes
                ]
                for machine in (member.machine, restarted)
            )
            assert known == read
            assert all(change[0] > revision and change[1][1:] == wanted[0] for change in known)


def test_old_values_are_found_by_the_forward_and_backward_searches() -> None:
    member = Member()
    member.put(b"a", b"b", b"b", b"b", b"a", b"a", b"a", b"a")
    for machine in (member.machine, StateMachine(member.store)):  # with an empty cache
        found = [machine.get_as_of(b"a", revision) for revision in range(2, 10)]
        assert [each and each.version for each in found] == [1, 1, 1, 1, 2, 3, 4, 5]


def test_recent_compacted_revisions_are_readable_until_a_restart() -> None:
    member = Member()
    member.put(b"a", b"a", b"a")
    member.execute(Compact(4))
    found = member.machine.get_as_of(b"a", 2)
    assert found is not None
    assert found.version == 1
    restarted = StateMachine(member.store)
    for machine, oldest in ((member.machine, 1), (restarted, 4)):
        assert [machine.can_read(revision) for revision in (oldest - 1, oldest)] == [False, True]


def test_last_deletion_and_first_key_are_found() -> None:
    member = Member()
    member.put(b"a", b"ab")
    member.execute(Write(b"a", None))
    member.put(b"a")
    member.execute(Write(b"a", None))
    machine = member.machine
    deleted = [machine.last_deletion(b"a", revision) for revision in range(3, 7)]
    assert deleted == [None, 4, 4, 6]
    assert machine.get_first(b"a") == b"ab"
    assert machine.get_first(b"b") is None


def test_a_listing_at_an_old_revision_includes_deleted_keys_in_order() -> None:
    member = Member()
    member.put(b"a", b"b", b"c", b"d", b"e")
    revision = member.machine.revision
    member.execute(*(Write(key, None) for key in (b"a", b"c", b"e")), Write(b"f", b"new"))
    keys = KeysAtRevision(member.store, HistorySource(member.store), ChangedKeys(revision, b"k"))
    list(keys.scan_changes())
    assert [each.name for each in list_keys(keys, ListQuery())] == [b"a", b"b", b"c", b"d", b"e"]
    assert [each.name for each in list_keys(keys, ListQuery(after=b"b"))] == [b"c", b"d", b"e"]


def test_a_listing_at_an_old_revision_scans_the_history_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A lookup per change would take minutes for a million changes."""
    member = Member()
    member.put(b"a", b"b", b"c", b"d")
    keys = KeysAtRevision(member.store, HistorySource(member.store), ChangedKeys(2, b"k"))
    iterate, seeks = member.store.iterate, []

    def count(prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        seeks.append(start)
        return iterate(prefix, start)

    monkeypatch.setattr(member.store, "iterate", count)
    assert (list(keys.scan_changes()), len(seeks)) == ([], 1)


@pytest.mark.parametrize("lost", [b"h", b"h" + (4).to_bytes(8, "big")])
def test_a_missing_history_record_is_an_error(lost: bytes) -> None:
    member = Member()
    member.put(b"a", b"b", b"a", b"c")
    for key in [key for key in member.store.records if key.startswith(lost)]:
        del member.store.records[key]
    with pytest.raises(MalformedStateError, match="is missing"):
        StateMachine(member.store).get_as_of(b"a", 2)  # with an empty cache


def test_a_backup_has_no_history_and_is_marked_as_compacted() -> None:
    member = Member()
    member.put(b"a", b"b", b"a")
    member.execute(Write(b"b", None))
    copy = DictStore(dict(records_without_history(member.store)))
    assert not [key for key in copy.records if key[:1] in (b"h", b"d")]
    machine = StateMachine(copy)
    assert (machine.revision, machine.compacted) == (5, 5)
    assert machine.get(b"a") == member.machine.get(b"a")
    assert machine.history_bytes() == 0


def test_a_transaction_in_a_session_is_applied_once() -> None:
    """The retry gets the cached result, including the per-operation counts."""
    member = Member()
    (opened,) = member.execute(OpenSession(1000, 7, 10))
    assert isinstance(opened, SessionResult)
    dedup = SessionSequence(session_id(opened.number, 7), 1, 1, 99)
    twice = [
        member.execute(Transaction((), (Put(b"a", b"1"), DeleteRange(b"b")), (), dedup))[0]
        for _ in range(2)
    ]
    first, second = twice
    assert isinstance(first, Result)
    assert second == first._replace(replayed=True)
    assert decode_counts(first.counts) == (1, 0)


def test_an_aborted_transaction_has_no_effect() -> None:
    member = Member()
    for operation, reason in (
        (Range(b"a", b"", 99), AbortReason.FUTURE_REVISION),
        (Put(b"nobody", None), AbortReason.NO_VALUE),
    ):
        inner = Transaction((), (operation,))
        (result,) = member.execute(Transaction((), (Put(b"a", b"1"), inner)))
        assert isinstance(result, Result)
        assert (result.status, result.version) == (Status.ABORTED, reason)
        assert (member.machine.get(b"a"), member.machine.revision) == (None, 1)


def test_a_transaction_that_scans_too_much_is_aborted_unless_it_has_a_limit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    member = Member()
    member.execute(*(Write(b"%05d" % number, b"") for number in range(MAX_SCANNED_KEYS + 1)))
    all_of_them = DeleteRange(b"", FROM_KEY)
    (result,) = member.execute(Transaction((), (Put(b"a", b""), all_of_them._replace(key=b"0"))))
    assert isinstance(result, Result)
    assert result.abort_reason is AbortReason.TOO_LARGE
    assert member.machine.get(b"a") is None
    (result,) = member.execute(Transaction((), (all_of_them._replace(limit=MAX_SCANNED_KEYS),)))
    assert isinstance(result, Result)
    assert decode_counts(result.counts) == (MAX_SCANNED_KEYS,)
    member.put(b"a", b"b", b"c")
    monkeypatch.setattr(txn, "MAX_SCANNED_BYTES", 150)
    (result,) = member.execute(Transaction((), (all_of_them._replace(limit=MAX_SCANNED_KEYS),)))
    assert isinstance(result, Result)
    assert decode_counts(result.counts) == (2,)


def test_overlapping_ranges_delete_each_key_once() -> None:
    member = Member()
    member.put(b"a", b"b", b"c")
    (result,) = member.execute(
        Transaction((), (DeleteRange(b"b"), DeleteRange(b"a", b"c"), DeleteRange(b"b")))
    )
    assert isinstance(result, Result)
    assert decode_counts(result.counts) == (1, 1, 0)
    (result,) = member.execute(Transaction((), (Range(b"a", b"", 2), Range(b"a", b"", 1))))
    assert isinstance(result, Result)
    assert result.status is Status.DONE


def test_the_value_of_a_change_is_found_however_distant_the_next_change_is(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(catch_up, "MAX_AHEAD_BYTES", 1)
    monkeypatch.setattr(catch_up, "TURN_COST", 1)
    member = Member()
    member.execute(Write(b"a", b"1"), Write(b"a", b"2"), Write(b"gone", b"1"), Write(b"b", b"1"))
    member.put(b"c", b"d", b"a", b"e", b"f", b"a", b"b")
    member.execute(Write(b"gone", None))
    restarted = StateMachine(member.store)  # with an empty cache
    found = [
        (change, revision)
        for revision, changes in restarted.changes_after(1, (b"", None))
        for change in changes
    ]
    known = [
        change for changes in reversed(list(member.machine.recent.after(1))) for change in changes
    ]
    assert [change for change, _ in found] == known
    assert [revision for _, revision in found] == [change[0] for change in known]


def test_a_batch_reports_the_revision_of_its_last_write() -> None:
    """It is 0 for a batch without writes."""
    machine = StateMachine(DictStore())
    for index, has_revisions, revision in ((1, True, 3), (2, False, 5)):
        writes = [Write(b"a", b"v"), Write(b"b", b"v")]
        (outcome,) = machine.apply([entry_of(index, *writes, has_revisions=has_revisions)])
        assert outcome is not None
        assert outcome.revision == revision
    (outcome,) = machine.apply([entry_of(3)])
    assert outcome is not None
    assert outcome.revision == 0


def test_the_size_and_key_range_of_trimmed_history_are_reported() -> None:
    """The caller uses them to reclaim disk space."""
    member = Member()
    member.put(b"a", b"a", b"a", b"a")
    assert member.machine.trimmed_history()[0] == 0
    member.execute(Compact(4))
    trimmed_bytes, (start, end) = member.machine.trimmed_history()
    assert trimmed_bytes > 0
    assert not [key for key in member.store.records if start <= key < end]
    assert [key for key in member.store.records if key >= end and key.startswith(b"h")]


def test_a_listing_at_an_old_revision_omits_later_keys_and_values() -> None:
    member = Member()
    member.put(b"b", b"d")
    revision = member.machine.revision
    member.put(b"a", b"b", b"c", b"e")
    member.execute(Write(b"d", None), Write(b"c", None))
    keys = KeysAtRevision(member.store, HistorySource(member.store), ChangedKeys(revision, b"k"))
    list(keys.scan_changes())
    found = [(key, unpack_header(record)[4]) for key, record in keys.iterate(b"k")]
    assert found == [(b"kb", 2), (b"kd", 3)]


def test_a_listing_includes_a_deleted_last_key_and_respects_the_prefix() -> None:
    member = Member()
    member.put(b"a", b"b", b"x")
    revision = member.machine.revision
    member.execute(Write(b"b", None), Write(b"x", None))
    keys = KeysAtRevision(member.store, HistorySource(member.store), ChangedKeys(revision, b"k"))
    list(keys.scan_changes())
    assert [each.name for each in list_keys(keys, ListQuery())] == [b"a", b"b", b"x"]
    below = KeysAtRevision(member.store, HistorySource(member.store), ChangedKeys(revision, b"kb"))
    list(below.scan_changes())
    assert [each.name for each in list_keys(below, ListQuery(b"b"))] == [b"b"]


def test_a_revision_bump_skips_ahead_and_compacts_the_history() -> None:
    member = Member()
    member.put(b"a", b"b")
    member.execute(BumpRevision(1003))
    assert (member.machine.revision, member.machine.compacted) == (1003, 1003)
    assert (member.machine.can_read(1002), list(member.machine.recent.after(1003))) == (False, [])
    member.put(b"a")
    found = member.machine.get(b"a")
    assert found is not None
    assert (found.create_revision, found.mod_revision) == (2, 1004)


def test_compaction_removes_tombstones() -> None:
    """Otherwise the store would grow with every key ever deleted."""
    member = Member()
    member.put(b"a")
    member.execute(Write(b"a", None))
    assert [key for key in member.store.records if key.startswith(b"d")]
    member.put(b"b")
    member.execute(Compact(member.machine.revision))
    assert not [key for key in member.store.records if key.startswith(b"d")]


def test_changes_at_the_compaction_revision_are_available() -> None:
    """They are not if a size limit removed them."""
    member = Member()
    member.put(b"a", b"b")
    member.execute(Write(b"a", None), Write(b"b", b"v"))
    member.put(b"c")
    for compacted in (4, 5):  # one of them is inside an entry
        member.execute(Compact(compacted))
        restarted = StateMachine(member.store)
        available = [
            restarted.has_changes_after(revision)
            for revision in range(compacted - 2, compacted + 1)
        ]
        assert available == [False, True, True]
        first = next(
            each for _, each in restarted.changes_after(compacted - 1, (b"", None)) if each
        )
        assert [change[:2] for change in first] == [(compacted, b"ka" if compacted == 4 else b"kb")]
    member.put(b"d")
    member.execute(Compact(kept_bytes=1))
    restarted = StateMachine(member.store)
    compacted = restarted.compacted
    assert [restarted.has_changes_after(each) for each in (compacted - 1, compacted)] == [
        False,
        True,
    ]


def _upgraded() -> DictStore:
    """Return a store that was written to before revisions were enabled."""
    member = Member()
    member.execute(Write(b"a", b"v"), has_revisions=False)
    member.execute()
    return member.store


def _restored(*, has_history: bool) -> DictStore:
    """Return a store that was restored from a backup or recovered from one member."""
    member = Member()
    member.put(b"a", b"b")
    restored = Member(
        member.store if has_history else DictStore(dict(records_without_history(member.store)))
    )
    restored.execute(BumpRevision(5000))
    return restored.store


def _compacted() -> DictStore:
    """Return a store whose history was compacted to a size limit of one byte."""
    member = Member()
    member.put(b"a", b"b")
    member.execute(Compact(kept_bytes=1))
    return member.store


@pytest.mark.parametrize(
    ("store", "changed"),
    [
        (_upgraded(), []),
        (_restored(has_history=False), []),
        (_restored(has_history=True), []),
        (_compacted(), [b"kb"]),
    ],
    ids=["upgraded", "restored", "recovered", "compacted"],
)
def test_a_watch_can_start_at_the_current_revision_without_any_history(
    store: DictStore, changed: list[bytes]
) -> None:
    """Clients of etcd do this after a range read, possibly after further changes."""
    member = Member(store)  # with an empty cache
    now = member.machine.revision
    for keys in ([], [b"c"], [b"d"]):
        member.put(*keys)
        for machine in (member.machine, StateMachine(store)):
            assert [machine.has_changes_after(each) for each in (now - 2, now - 1, now)] == [
                False, True, True,
            ]  # fmt: skip
            found = machine.changes_after(now - 1, (b"", None))
            available = [change[:2] for _, changes in found for change in changes]
            later = [b"kc", b"kd"][: machine.revision - now]
            assert available == [*((now, key) for key in changed), *enumerate(later, now + 1)]


def test_old_values_are_found_across_two_deletions() -> None:
    """The backward search follows the tombstones."""
    member = Member()
    member.put(b"a", b"b")
    for _ in range(2):
        member.execute(Write(b"a", None))
        member.put(b"b", b"b", b"b", b"a")
    restarted = StateMachine(member.store)
    found = [restarted.get_as_of(b"a", revision) for revision in range(2, 14)]
    assert [each and each.create_revision for each in found] == [
        *[2, 2],
        *[None] * 4,
        8,
        *[None] * 4,
        13,
    ]


def test_a_new_store_has_nothing_to_compact() -> None:
    member = Member()
    member.execute()
    assert not member.machine.would_compact(Compact(revision=9))


def test_consecutive_compactions_each_continue_after_the_one_before(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(history, "MAX_TRIMMED_RECORDS", 3)
    member, limits = Member(), Compact(kept_bytes=1)
    member.put(*[b"a"] * 8)
    commands = member.machine.compactions(limits, 5)
    assert [command.revision for command in commands] == [3, 6, 8]
    assert member.machine.compactions(limits, 2) == commands[:2]
    member.execute(*commands)
    assert member.history_record_count() == 1
    assert member.machine.history_bytes() > limits.kept_bytes
    assert not member.machine.would_compact(limits)
