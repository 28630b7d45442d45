"""The write buffer, which is invisible to reads."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from anchor.fsm import SessionSequence, StateMachine, Status, Write, session_id
from anchor.fsm.write_buffer import MAX_BYTES, WriteBuffer
from tests.fsm.entries import command, entry_of, put
from tests.fsm.history import TOKEN, History
from tests.fsm.stores import DictStore

KEYS = st.binary(max_size=2)
CHANGES = st.dictionaries(KEYS, st.none() | st.binary(max_size=2), max_size=6)


@given(CHANGES, CHANGES, KEYS, KEYS)
def test_it_looks_as_if_all_were_written(
    written: dict[bytes, bytes | None],
    waiting: dict[bytes, bytes | None],
    prefix: bytes,
    start: bytes,
) -> None:
    store, whole = DictStore(), DictStore()
    for each in (store, whole):
        each.write(written)
    whole.write(waiting)
    unwritten = WriteBuffer(store)
    assert unwritten.add(waiting, 0)
    keys = sorted({*written, *waiting, prefix})
    assert unwritten.get_many(keys) == [*map(unwritten.get, keys)] == whole.get_many(keys)
    assert [*unwritten.iterate(prefix, start)] == [*whole.iterate(prefix, start)]
    unwritten.write({})
    assert store.records == whole.records


def test_what_waits_is_found_among_what_is_written() -> None:
    store = DictStore(dict.fromkeys((b"b", b"d", b"f"), b"old"))
    unwritten = WriteBuffer(store)
    assert [*unwritten.iterate(b"", b"c")] == [(b"d", b"old"), (b"f", b"old")]
    assert unwritten.get_many([b"a", b"b"]) == [None, b"old"]
    changes = dict.fromkeys((b"a", b"b", b"e", b"g"), b"new")
    assert unwritten.add({**changes, b"c": None, b"d": None, b"h": None}, 0)
    assert [*unwritten.iterate(b"")] == [
        (b"a", b"new"),
        (b"b", b"new"),
        (b"e", b"new"),
        (b"f", b"old"),
        (b"g", b"new"),
    ]
    assert unwritten.get_many([b"a", b"d", b"f"]) == [b"new", None, b"old"]


def test_a_store_gets_what_many_entries_share_once() -> None:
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


def test_large_values_do_not_wait() -> None:
    store = DictStore()
    machine = StateMachine(store, entries_per_write=100)
    machine.apply([command(1, put(b"a", bytes(MAX_BYTES // 2)))])
    assert store.writes == 0
    machine.apply([command(2, put(b"b", bytes(MAX_BYTES)))])
    assert store.writes == 1


def test_a_write_that_fails_loses_nothing_that_waited() -> None:
    """Earlier keys and sessions survive, and the last entry may be retried."""
    history = History()
    history.machine = StateMachine(history.store, entries_per_write=4)
    session = history.open()
    history.write(session, 1)
    history.write(session, 2, acknowledged=1)
    index, once = len(history.log) + 1, SessionSequence(session_id(session, TOKEN), 3, 2, 5)
    entry = entry_of(index, Write(b"x", b"v", None, once), clock_ms=1)
    history.store.refuse_writes = True
    with pytest.raises(OSError, match="space"):
        history.machine.apply([entry])
    history.store.refuse_writes = False
    assert history.machine.get(b"x") is None
    (outcome,) = history.machine.apply([entry])
    assert outcome is not None
    assert outcome.results[0].status is Status.DONE
    history.log.append(entry)
    assert history.write(session, 2).replayed
    assert StateMachine(history.store).session_count == 1
