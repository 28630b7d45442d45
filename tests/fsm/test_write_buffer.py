"""The write buffer, which is invisible to reads."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from anchor.fsm import SessionSequence, StateMachine, Status, Write, encode_batch, session_id
from anchor.fsm.write_buffer import MAX_BYTES, WriteBuffer
from anchor.raft import Entry, EntryKind
from tests.support.fsm.driver import TOKEN, Driver
from tests.support.fsm.entries import command, entry_of, put
from tests.support.fsm.stores import DictStore

KEYS = st.binary(max_size=2)
CHANGES = st.dictionaries(KEYS, st.none() | st.binary(max_size=2), max_size=6)


@pytest.mark.system
@given(CHANGES, CHANGES, KEYS, KEYS)
def test_reads_equal_those_of_a_store_with_the_changes_written(
    written: dict[bytes, bytes | None],
    buffered: dict[bytes, bytes | None],
    prefix: bytes,
    start: bytes,
) -> None:
    store, whole = DictStore(), DictStore()
    for each in (store, whole):
        each.write(written)
    whole.write(buffered)
    buffer = WriteBuffer(store)
    assert buffer.add(buffered, 0)
    keys = sorted({*written, *buffered, prefix})
    assert buffer.get_many(keys) == [*map(buffer.get, keys)] == whole.get_many(keys)
    assert [*buffer.iterate(prefix, start)] == [*whole.iterate(prefix, start)]
    buffer.write({})
    assert store.records == whole.records


def test_buffered_changes_are_merged_in_key_order() -> None:
    store = DictStore(dict.fromkeys((b"b", b"d", b"f"), b"old"))
    buffer = WriteBuffer(store)
    assert [*buffer.iterate(b"", b"c")] == [(b"d", b"old"), (b"f", b"old")]
    assert buffer.get_many([b"a", b"b"]) == [None, b"old"]
    changes = dict.fromkeys((b"a", b"b", b"e", b"g"), b"new")
    assert buffer.add({**changes, b"c": None, b"d": None, b"h": None}, 0)
    assert [*buffer.iterate(b"")] == [
        (b"a", b"new"),
        (b"b", b"new"),
        (b"e", b"new"),
        (b"f", b"old"),
        (b"g", b"new"),
    ]
    assert buffer.get_many([b"a", b"d", b"f"]) == [b"new", None, b"old"]


def test_several_entries_are_written_together_and_consistently() -> None:
    store = DictStore()
    machine = StateMachine(store, entries_per_write=4)
    for index in range(1, 11):
        machine.apply([command(index, put(b"k", b"%d" % index))])
        found = StateMachine(store)
        assert found.applied_index == index - index % 4
        assert (found.get(b"k") or (b"0",))[0] == b"%d" % found.applied_index
        assert (machine.get(b"k") or (b"",))[0] == b"%d" % index
    assert store.writes == 2
    machine.flush()
    assert StateMachine(store).digest == machine.digest


def test_buffered_bytes_are_the_size_that_the_store_still_lacks() -> None:
    store = DictStore()
    machine = StateMachine(store, entries_per_write=100)
    machine.apply([command(1, put(b"key", bytes(1000)))])
    buffered_bytes = machine.buffered_bytes()
    machine.flush()
    stored_bytes = sum(len(key) + len(record) for key, record in store.records.items())
    assert 1000 < buffered_bytes <= stored_bytes  # a flush adds the applied index
    assert machine.buffered_bytes() == 0


def test_large_values_are_not_buffered() -> None:
    store = DictStore()
    machine = StateMachine(store, entries_per_write=100)
    machine.apply([command(1, put(b"a", bytes(MAX_BYTES // 2)))])
    assert store.writes == 0
    machine.apply([command(2, put(b"b", bytes(MAX_BYTES)))])
    assert store.writes == 1


def test_a_failed_write_keeps_the_buffered_changes() -> None:
    """Earlier keys and sessions survive, and the last entry may be retried."""
    driver = Driver()
    driver.machine = StateMachine(driver.store, entries_per_write=4)
    session = driver.open()
    driver.write(session, 1)
    driver.write(session, 2, acknowledged=1)
    index, dedup = len(driver.log) + 1, SessionSequence(session_id(session, TOKEN), 3, 2, 5)
    entry = entry_of(index, Write(b"x", b"v", None, dedup), clock_ms=1)
    driver.store.fail_writes = True
    with pytest.raises(OSError, match="space"):
        driver.machine.apply([entry])
    driver.store.fail_writes = False
    assert driver.machine.get(b"x") is None
    (outcome,) = driver.machine.apply([entry])
    assert outcome is not None
    assert outcome.results[0].status is Status.DONE
    driver.log.append(entry)
    assert driver.write(session, 2).replayed
    assert StateMachine(driver.store).session_count == 1


def test_a_configuration_is_stored_at_once() -> None:
    """Otherwise a later write would enable blob files, and freeze a node whose disk hangs."""
    store = DictStore()
    machine = StateMachine(store, entries_per_write=100)
    machine.apply([command(1, put(b"a", b"1"))])
    assert not store.records
    machine.apply([Entry(2, machine.applied_term, EntryKind.CONFIGURATION, b"members")])
    assert StateMachine(store).configuration == b"members"


@pytest.mark.parametrize("entries_per_write", [1, 3, 100])
def test_origins_that_are_evicted_or_return_between_writes_are_stored_correctly(
    entries_per_write: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("anchor.fsm.apply.batch.MAX_ORIGINS", 2)
    store = DictStore()
    machine = StateMachine(store, entries_per_write)
    for index, origin in enumerate([1, 2, 3, 4, 2], 1):
        machine.apply([Entry(index, 1, EntryKind.COMMAND, encode_batch(origin, index, []))])
    machine.flush()
    assert [*map(StateMachine(store).last_number, [1, 2, 3, 4])] == [0, 5, 0, 4]
