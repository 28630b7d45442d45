"""Iterations skip deleted keys that an earlier one has stepped over, and never a stored key."""

import random
from contextlib import closing
from itertools import islice, product
from types import SimpleNamespace

import pytest

from anchor.storage import RocksState
from anchor.storage.state import database, empty_ranges
from tests.support.plugins.seeds import FIRST_SEED


@pytest.fixture
def state(tmp_path, monkeypatch):
    monkeypatch.setattr(empty_ranges, "SLOW_SEEK_SECONDS", -1)
    monkeypatch.setattr(empty_ranges, "UNUSED_SECONDS", float("inf"))
    with closing(RocksState(tmp_path / "state", create=True)) as state:
        yield state


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + 10))
def test_iterations_match_a_dictionary(state, seed):
    rng, stored = random.Random(seed), {}
    keys = [b"k" + bytes(each) for size in range(4) for each in product(b"\0a\xff", repeat=size)]
    queries = [(rng.choice(keys[:4]), rng.choice([b"", *keys])) for _ in range(rng.choice((3, 12)))]
    for _ in range(500):
        changes = {key: rng.choice((None, None, None, b"", b"1")) for key in rng.sample(keys, 3)}
        prefix, start = rng.choice(queries)
        items = state.iterate(prefix, start)
        expected = sorted(
            (key, record)
            for key, record in stored.items()
            if record is not None and key.startswith(prefix) and key >= start
        )
        state.write(changes)  # before the iteration is read, which must not see it
        stored |= changes
        assert list(items) == expected, f"seed {seed}"


def test_deleting_a_prefix_in_pages_steps_over_each_key_once(state, monkeypatch):
    keys, seeks = [b"kapp/%04d" % number for number in range(1000)], []
    state.write(dict.fromkeys(keys, b"1"))
    open_iterator = database.open_iterator

    def open_observed(*arguments):
        real = open_iterator(*arguments)
        methods = {name: getattr(real, name) for name in ("key", "value", "next", "status")}
        return SimpleNamespace(seek=lambda key: (seeks.append(key), real.seek(key)), **methods)

    monkeypatch.setattr(database, "open_iterator", open_observed)
    while page := [key for key, _ in islice(state.iterate(b"k", b"kapp/"), 100)]:
        state.write(dict.fromkeys(page) | {b"ka": b"another client's key"})
    assert seeks == [b"kapp/", *keys[::100]]
