"""One call of ``apply`` processes a bounded number of bytes, and the result is the same."""

from __future__ import annotations

from anchor.fsm import Compact, StateMachine, encode_batch, encode_command, revisions_suffix
from anchor.fsm.apply.batch import EntryKind
from anchor.fsm.apply.history import MAX_TRIMMED_RECORDS
from anchor.replica.replica import MAX_WORK_BYTES
from tests.support.fsm.entries import command, delete, entry, put
from tests.support.fsm.stores import DictStore


def test_apply_stops_after_the_entry_that_exceeds_the_limit() -> None:
    """The values that entries delete count, although the entries are small."""
    keys = [b"a", b"b", b"c"]
    setup = [
        entry(1, EntryKind.COMMAND, encode_batch(0, 0, []) + revisions_suffix(1)),
        command(2, *[put(key, bytes(1000)) for key in keys]),
    ]
    deletions = [command(index, delete(key)) for index, key in enumerate(keys, 3)]
    bounded, unbounded = StateMachine(DictStore()), StateMachine(DictStore())
    unbounded.apply([*setup, *deletions])
    bounded.apply(setup)
    bounded.limit_apply(1500)
    assert len(bounded.apply(deletions)) == 2
    assert bounded.get(b"c") is not None
    assert len(bounded.apply(deletions[2:])) == 1
    assert (bounded.digest, bounded.work_bytes) == (unbounded.digest, unbounded.work_bytes)


def test_one_compaction_of_many_small_records_uses_up_the_budget() -> None:
    machine, last = StateMachine(DictStore()), 2 * MAX_TRIMMED_RECORDS
    machine.apply([entry(1, EntryKind.COMMAND, encode_batch(0, 0, []) + revisions_suffix(1))])
    machine.apply([command(index, put(b"k", b"v")) for index in range(2, last + 1)])
    machine.limit_apply(MAX_WORK_BYTES)
    batch = encode_batch(0, 0, [encode_command(Compact(machine.revision))])
    assert len(machine.apply([entry(last + n, EntryKind.COMMAND, batch) for n in (1, 2)])) == 1
