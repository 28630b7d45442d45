"""The size that counts against the quota depends on the current records alone."""

from contextlib import closing
from random import Random

import pytest

from anchor.fsm import StateMachine, Write
from anchor.storage import RocksState
from anchor.storage.state import size_sample
from anchor.storage.state.size_sample import SizeSample
from tests.support.fsm.entries import entry_of
from tests.support.storage.builders import with_protocol

DATA_BYTES, QUOTA_BYTES = 600_000, 16 << 20


@pytest.fixture
def state(tmp_path):
    with closing(RocksState(tmp_path / "state", create=True)) as state:
        state.write(with_protocol(7))
        yield state


def write(state, values):
    machine = StateMachine(state)
    writes = [Write(b"%06d" % number, value) for number, value in enumerate(values)]
    machine.apply([entry_of(machine.applied_index + 1, *writes, has_revisions=True)])


def measured(sample):
    sample.advance(0.001)
    while not sample.is_current:
        sample.advance(0.001)
    return sample.size_bytes


@pytest.mark.parametrize("value_bytes", [500, 3000, 100_000])
def test_the_history_neither_adds_nor_hides_data(state, value_bytes):
    sample, rng, count = SizeSample(state, QUOTA_BYTES), Random(1), DATA_BYTES // value_bytes
    for _ in range(2):
        write(state, [bytes(value_bytes)] * count)
        assert measured(sample) < DATA_BYTES / 10
        write(state, [rng.randbytes(value_bytes) for _ in range(count)])
        assert measured(sample) == pytest.approx(DATA_BYTES, rel=0.15)
        state.flush()
    assert measured(SizeSample(state, QUOTA_BYTES)) == sample.size_bytes  # as after a restart


def test_values_that_compress_only_together_count_as_in_a_table(state):
    write(state, [Random(1).randbytes(300)] * 3000)
    state.flush()
    assert state.table_bytes() / 3 < measured(SizeSample(state, QUOTA_BYTES)) < state.table_bytes()


def test_the_sample_is_bounded_and_regains_its_precision_after_deletions(state, monkeypatch):
    monkeypatch.setattr(size_sample, "MAX_RECORDS", 512)
    sample, rng = SizeSample(state, 100_000), Random(1)
    keys = [b"s%04d" % number for number in range(4000)]
    state.write({key: rng.randbytes(995) for key in keys})
    assert measured(sample) == pytest.approx(4_000_000, rel=0.15)
    assert len(sample._records) <= 512
    state.write(dict.fromkeys(keys[20:]))
    for _ in range(6):
        measured(sample)
    assert sample.size_bytes == pytest.approx(20_000, rel=0.05)
