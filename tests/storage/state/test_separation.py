"""Large records are stored apart from their keys, and readers of the state do not notice."""

import random
from contextlib import closing

import pytest

from anchor.fsm import Compact, StateMachine, Write, prefix_end
from anchor.fsm.bodies import BODY_PREFIX, MIN_SEPARATED_BYTES, body_key, body_keys, encode_stub
from anchor.fsm.encoding.records import (
    MAX_HEADER_BYTES,
    pack_header_with_revisions,
)
from anchor.fsm.store import ChangesWithGaps
from anchor.storage import CorruptionError, RocksState
from anchor.storage.state.separation import RecordCache
from anchor.storage.state.view import StateView
from tests.support.fsm.entries import entry_of
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.storage.builders import with_protocol


def record_of(revision, value):
    return pack_header_with_revisions(2, 1, revision, 1, 1, revision) + value


HEADER = record_of(1, b"")
LARGE = record_of(1, b"v" * 10_000)


def stored_bodies(state):
    return {key for key in state.family().keys() if key[:1] == BODY_PREFIX and key[1:]}  # noqa: SIM118


@pytest.fixture
def state(tmp_path):
    with closing(RocksState(tmp_path / "state", create=True)) as state:
        yield state


def random_changes(rng, model, revision):
    changes = ChangesWithGaps()
    if rng.random() < 0.1:
        prefix = b"k%d" % rng.randrange(4)
        changes.update(dict.fromkeys(key for key in model if key.startswith(prefix)))
        changes.gaps.append((prefix, prefix_end(prefix)))
        return changes
    for _ in range(rng.randrange(1, 8)):
        size = rng.choice([None, 100, MIN_SEPARATED_BYTES - 1, MIN_SEPARATED_BYTES, 20_000])
        key = rng.choice([b"k", b"k", b"k", b"h", b"t"]) + b"%d" % rng.randrange(40)
        changes[key] = size and record_of(revision, rng.randbytes(size - len(HEADER)))
    return changes


@pytest.mark.system
@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + 3))
def test_readers_see_whole_records_and_no_body_is_left_behind(tmp_path, seed):
    rng, model = random.Random(seed), with_protocol(7)
    for opening in range(3):
        with closing(RocksState(tmp_path / "state", create=not opening)) as state:
            if not opening:
                state.write(model)
            for step in range(40):
                before = sorted(model.items())
                with closing(StateView(state)) as view:
                    changes = random_changes(rng, model, 40 * opening + step)
                    written = dict(changes)
                    for key in written.keys() & model.keys():
                        changes.update(dict.fromkeys(body_keys(key, model[key])))
                    state.write(changes)
                    changes = written
                    assert list(view.iterate(b"")) == before
                    keys = [b"k%d" % rng.randrange(50) for _ in range(30)]
                    assert view.get_many(keys) == [model.get(key) for key in keys]
                model = {key: each for key, each in (model | changes).items() if each is not None}
                items, start = sorted(model.items()), b"k%d" % rng.randrange(40)
                assert list(state.iterate(b"")) == items
                assert list(state.scan(start)) == [each for each in items if each[0] >= start]
                assert state.get_many([*changes, start]) == [*changes.values(), model.get(start)]
                assert state.get(start) == model.get(start)
                assert stored_bodies(state) == {
                    body_key(key, each)
                    for key, each in items
                    if key[:1] == b"k" and len(each) >= MIN_SEPARATED_BYTES
                }


def test_records_stay_whole_until_protocol_7(state):
    state.write(with_protocol(6))
    state.write({b"kold": LARGE})
    assert dict(state.family().items()) == {b"kold": LARGE} | with_protocol(6)
    state.write(with_protocol(7))
    state.write({b"knew": LARGE})
    assert stored_bodies(state) == {body_key(b"knew", LARGE)}
    assert list(state.iterate(b"k")) == [(b"knew", LARGE), (b"kold", LARGE)]


def test_only_reads_of_values_notice_a_missing_body(state):
    state.write(with_protocol(7))
    state.write({b"ka": LARGE, b"kb": LARGE})
    state.family().delete(body_key(b"ka", LARGE))
    assert next(state.scan(b"k", keys_only=True)) == (b"ka", HEADER)
    assert [(each, len(each)) for each in state.peek_many([b"ka", b"kb"])] == 2 * [
        (HEADER, len(LARGE))
    ]
    for read in (lambda: state.get(b"ka"), lambda: next(state.iterate(b"k"))):
        with pytest.raises(CorruptionError, match="the value of the key b'a' is missing"):
            read()


@pytest.mark.parametrize("protocol", [6, 7])
@pytest.mark.parametrize("value", [None, b"small", bytes(9000)], ids=["none", "small", "large"])
def test_a_body_of_protocol_6_is_read_and_leaves_with_its_record(tmp_path, protocol, value):
    with closing(RocksState(tmp_path / "state", create=True)) as state:
        StateMachine(state).apply([entry_of(1, Write(b"a", b"v" * 10_000), has_revisions=True)])
        record = state.get(b"ka")
        state.write(with_protocol(protocol))
        old_format = {b"\0": b"", b"\0ka": record, b"ka": b"\xff" + record[:MAX_HEADER_BYTES]}
        for key, stored in old_format.items():
            state.family().put(key, stored)
    with closing(RocksState(tmp_path / "state")) as state, closing(StateView(state)) as view:
        machine = StateMachine(state)
        assert state.get(b"ka") == state.peek(b"ka") == next(state.scan(b"k"))[1] == record
        machine.apply([entry_of(2, Write(b"a", value))])
        assert b"\0ka" not in stored_bodies(state)
        assert view.get(b"ka") == record
        assert StateMachine(state).record_as_of(b"a", 2) == record


def test_an_overwrite_writes_only_the_new_value_and_a_compaction_deletes_the_old(state):
    state.write(with_protocol(7))
    machine, values = StateMachine(state), [bytes([number]) * 50_000 for number in range(4)]
    for index, value in enumerate(values, 1):
        machine.apply([entry_of(index, Write(b"a", value), has_revisions=True)])
    assert 200_000 < state.written_bytes < 205_000
    with closing(StateView(state)) as view:
        machine.apply([entry_of(5, Write(b"a", None)), entry_of(6, Write(b"b", b"small"))])
        machine.apply([entry_of(7, Compact(machine.revision))])
        assert not stored_bodies(state)
        pinned = StateMachine(view)
        assert [pinned.get_as_of(b"a", revision).value for revision in range(2, 6)] == values


def test_the_cache_keeps_the_newest_records_within_its_size(tmp_path):
    cache, reads = RecordCache(lambda: 25_000), []
    for revision in (1, 2, 1, 3, 2, 1):
        record = record_of(revision, bytes(10_000))

        def get(name, record=record):
            reads.append(name[9])
            return record

        assert cache.read(b"ka", encode_stub(record), get, tmp_path) == record
    assert reads == [1, 2, 3, 1]
