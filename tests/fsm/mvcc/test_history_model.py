"""Compares revisions, transactions and history with a model that copies the whole state."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from anchor.fsm import (
    BumpRevision,
    ChangedKeys,
    Command,
    Compact,
    DeleteRange,
    IdempotencyKey,
    KeysAtRevision,
    ListedKey,
    ListQuery,
    Put,
    Result,
    SetAccess,
    StateMachine,
    Transaction,
    Write,
    decode_counts,
    decode_value,
    list_keys,
    no_history_suffix,
)
from anchor.fsm.queries import HistorySource
from tests.support.fsm.entries import BY_CLOCK, entry_of
from tests.support.fsm.model import Model
from tests.support.fsm.mvcc import KEYS, VALUES, transactions
from tests.support.fsm.separation import check_separated_member
from tests.support.fsm.stores import DictStore

KIB = 1024


WRITES = st.builds(Write, KEYS, VALUES | st.none(), st.none(), st.none(), st.none())
COMMANDS: st.SearchStrategy[Command] = st.one_of(
    WRITES,
    WRITES,
    transactions(),
    st.integers(0, 20).map(Compact),
    st.builds(BumpRevision, st.sampled_from([1, 4000, 5000])),
    st.builds(
        SetAccess, st.integers(0, 2), st.lists(st.tuples(KEYS, VALUES), max_size=3).map(tuple)
    ),
)


@pytest.mark.system
@given(st.data())
def test_history_matches_the_model_however_the_log_is_split(data: st.DataObject) -> None:
    """Keys, listings and changes match at every uncompacted revision, and members agree."""
    model, store, log = Model(), DictStore(), []
    machine = StateMachine(store, entries_per_write=data.draw(st.integers(1, 4), label="buffered"))
    begins_at = data.draw(st.integers(1, 4), label="there are revisions from")
    for index in range(1, data.draw(st.integers(1, 12), label="entries") + 1):
        model.index = index
        has_revisions = index >= begins_at
        commands = data.draw(
            st.lists(COMMANDS if has_revisions else WRITES, max_size=3), label="commands"
        )
        log.append(entry_of(index, *commands, has_revisions=has_revisions))
        if has_revisions:
            model.enable_revisions(BY_CLOCK)
        known = len(model.changes)
        expected = [model.execute(command) if has_revisions else None for command in commands]
        if has_revisions and data.draw(st.integers(0, 5), label="no history") == 5:
            log[-1] = replace(log[-1], payload=log[-1].payload + no_history_suffix())
            if len(model.changes) > known:
                model.compacted = model.revision
        if not has_revisions:
            model.write_without_revisions(commands)
        if data.draw(st.booleans(), label="prepared"):
            machine.prepare(log[-1:])
        (outcome,) = machine.apply(log[-1:])
        assert outcome is not None
        for result, wanted in zip(outcome.results, expected, strict=True):
            assert wanted is None or result == wanted
        assert (machine.revision, machine.compacted) == (model.revision, model.compacted)
        assert (machine.access_version, machine.access()) == (model.access_version, model.access)
    check_recent(machine, model)
    machine.flush()
    if model.revision:
        check_history(machine, store, model)
    pieces = DictStore()
    position = 0
    while position < len(log):
        step = data.draw(st.integers(1, len(log) - position), label="entries at once")
        StateMachine(pieces).apply(log[position : position + step])
        position += step
    assert pieces.without_spans() == store.without_spans()
    check_separated_member(log, data.draw(st.integers(0, 99), label="separation"))


def check_recent(machine: StateMachine, model: Model) -> None:
    """Check that the cached recent changes equal the model's."""
    recent = [
        (
            revision,
            key[1:],
            after and decode_value(after),
            before and decode_value(before),
        )
        for changes in reversed(list(machine.recent.after(machine.recent.since)))
        for revision, key, after, before in changes
    ]
    assert recent == [change for change in model.changes if change[0] > machine.recent.since]


def check_history(machine: StateMachine, store: DictStore, model: Model) -> None:
    """Check every uncompacted revision using only the store, as after a snapshot."""
    history = HistorySource(store)
    for revision in [r for r in model.states if r >= model.compacted]:
        state = model.states[revision]
        for key in (b"a", b"ab", b"b", b"\xff", b"nobody"):
            assert machine.get_as_of(key, revision) == state.get(key)
        keys = KeysAtRevision(store, history, ChangedKeys(revision, b"k"))
        for _ in keys.scan_changes():
            pass
        listed = list(list_keys(keys, ListQuery(b"", b"a")))
        assert [each.name for each in listed] == sorted(key for key in state if key > b"a")
        assert all(isinstance(each, ListedKey) for each in listed)
        found = [
            (at, key[1:], after, before)
            for _, changes in StateMachine(store).changes_after(revision, (b"", None))
            for at, key, after, before in changes
        ]
        assert [
            (at, key, after and decode_value(after), before and decode_value(before))
            for at, key, after, before in found
        ] == [change for change in model.changes if change[0] > revision]


def test_compaction_by_age_count_size_and_revision() -> None:
    store = DictStore()
    machine = StateMachine(store)
    for index in range(1, 101):
        entry = entry_of(
            index, Write(b"k", bytes(KIB)), clock_ms=index * 1000, has_revisions=index == 1
        )
        machine.apply([entry])
    index = 100

    def compact(limits: Compact) -> int:
        nonlocal index
        index += 1
        predicted = machine.would_compact(limits)
        before = machine.compacted, len(store.records)
        machine.apply([entry_of(index, limits)])
        assert predicted == ((machine.compacted, len(store.records)) != before)
        return machine.compacted

    assert compact(Compact(kept_ms=90_000, kept_revisions=95)) == 6
    assert compact(Compact(kept_ms=90_000, kept_revisions=10)) == 11
    assert compact(Compact(kept_ms=90_000, kept_revisions=10)) == 11
    assert compact(Compact(kept_bytes=20 * KIB)) > 80
    for limits in (Compact(revision=1000), Compact(kept_bytes=1)):
        assert compact(limits) == machine.revision == 101
        # The changes at the compaction revision stay, for watches that start there.
        assert len([key for key in store.records if key.startswith((b"h", b"d"))]) == 1


def test_with_history_disabled_changes_reach_watchers_but_are_not_stored() -> None:
    """Otherwise deletes could not free disk space."""
    store = DictStore()
    machine = StateMachine(store)
    machine.apply([entry_of(1, Write(b"k", bytes(KIB)), has_revisions=True)])
    size_bytes = sum(map(len, store.records.values()))
    plain = entry_of(2, Write(b"k", None))
    machine.apply([replace(plain, payload=plain.payload + no_history_suffix())])
    assert sum(map(len, store.records.values())) < size_bytes - KIB // 2
    assert machine.compacted == machine.revision == 3
    ((change,),) = machine.recent.after(2)
    assert change[:3] == (3, b"kk", None)


def test_a_transaction_with_an_idempotency_key_is_applied_once() -> None:
    machine = StateMachine(DictStore())
    dedup = IdempotencyKey(b"x" * 16, 1)
    transaction = Transaction((), (Put(b"a", b"1"), DeleteRange(b"b")), (), dedup)
    for index in (1, 2):
        (outcome,) = machine.apply([entry_of(index, transaction, has_revisions=index == 1)])
        assert outcome is not None
        (result,) = outcome.results
        assert isinstance(result, Result)
        assert result.replayed == (index == 2)
        assert (result.existed, result.revision) == (True, 2)
        assert decode_counts(result.counts) == (1, 0)
