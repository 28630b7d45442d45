"""Large records are stored apart from their keys, and readers of the state do not notice."""

import random
from contextlib import closing
from dataclasses import replace
from unittest.mock import Mock

import pytest

from anchor.fsm import prefix_end
from anchor.fsm.encoding.records import CONFIGURATION_KEY, MAX_HEADER_BYTES, encode_configuration
from anchor.fsm.store import ChangesWithGaps
from anchor.storage import CorruptionError, RocksState
from anchor.storage.state.separation import BODY_PREFIX, MIN_SEPARATED_BYTES, with_bodies
from anchor.storage.state.view import StateView
from tests.storage.builders import configuration

LARGE = b"\x02" + b"v" * MIN_SEPARATED_BYTES


def with_protocol(version):
    payload = replace(configuration("a"), protocol_version=version).encode()
    return {CONFIGURATION_KEY: encode_configuration(1, payload)}


def stored_bodies(state):
    return [key[1:] for key in state.family().keys() if key[:1] == BODY_PREFIX and key[1:]]  # noqa: SIM118


@pytest.fixture
def state(tmp_path):
    with closing(RocksState(tmp_path / "state", create=True)) as state:
        yield state


def random_changes(rng, model):
    changes = ChangesWithGaps()
    if rng.random() < 0.1:
        prefix = b"k%d" % rng.randrange(4)
        changes.update(dict.fromkeys(key for key in model if key.startswith(prefix)))
        changes.gaps.append((prefix, prefix_end(prefix)))
        return changes
    for _ in range(rng.randrange(1, 8)):
        size = rng.choice([None, 1, 100, MIN_SEPARATED_BYTES - 1, MIN_SEPARATED_BYTES, 20_000])
        key = rng.choice([b"k", b"k", b"k", b"h", b"t"]) + b"%d" % rng.randrange(40)
        changes[key] = None if size is None else b"\x02" + rng.randbytes(size - 1)
    return changes


@pytest.mark.system
@pytest.mark.parametrize("seed", range(3))
def test_readers_see_whole_records_and_no_body_is_left_behind(tmp_path, seed):
    rng, model = random.Random(seed), with_protocol(5)
    for opening in range(3):
        with closing(RocksState(tmp_path / "state", create=not opening)) as state:
            if not opening:
                state.write(model)
            for _ in range(40):
                before = sorted(model.items())
                with closing(StateView(state)) as view:
                    changes = random_changes(rng, model)
                    state.write(changes)
                    assert list(view.iterate(b"")) == before
                    keys = [b"k%d" % rng.randrange(50) for _ in range(30)]
                    assert view.get_many(keys) == [model.get(key) for key in keys]
                model = {key: each for key, each in (model | changes).items() if each is not None}
                items, start = sorted(model.items()), b"k%d" % rng.randrange(40)
                assert list(state.iterate(b"")) == items
                assert list(state.scan(start)) == [each for each in items if each[0] >= start]
                assert state.get_many([*changes, start]) == [*changes.values(), model.get(start)]
                assert state.get(start) == model.get(start)
                assert stored_bodies(state) == [
                    key
                    for key, each in items
                    if key[:1] == b"k" and len(each) >= MIN_SEPARATED_BYTES
                ]


def test_records_stay_whole_until_protocol_5(state):
    state.write(with_protocol(4))
    state.write({b"kold": LARGE})
    assert dict(state.family().items()) == {b"kold": LARGE} | with_protocol(4)
    state.write(with_protocol(5))
    state.write({b"knew": LARGE})
    assert stored_bodies(state) == [b"knew"]
    assert list(state.iterate(b"k")) == [(b"knew", LARGE), (b"kold", LARGE)]


def test_only_reads_of_values_notice_a_missing_body(state):
    state.write(with_protocol(5))
    state.write({b"ka": LARGE, b"kb": LARGE})
    state.family().delete(BODY_PREFIX + b"ka")
    assert next(state.scan(b"k", keys_only=True)) == (b"ka", LARGE[:MAX_HEADER_BYTES])
    for read in (lambda: state.get(b"ka"), lambda: next(state.iterate(b"k"))):
        with pytest.raises(CorruptionError, match="the value of the key b'a' is missing"):
            read()


def test_a_scan_does_not_step_over_the_bodies_of_many_keys_that_became_small(state):
    keys = [b"k%03d" % number for number in range(100)]
    state.write(with_protocol(5))
    state.write(dict.fromkeys(keys, LARGE))
    state.write(dict.fromkeys(keys[2:-1], b"\x02small"))
    bodies = Mock(wraps=state.family().iter())
    items = with_bodies(state.family().items(from_key=b"k"), bodies, state.path)
    assert [key for key, record in items if record == LARGE] == [*keys[:2], keys[-1]]
    assert bodies.next.call_count == 1
