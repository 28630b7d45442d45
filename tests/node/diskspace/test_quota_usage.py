"""What a node knows about its quota when it starts to serve, and while clients fill it."""

from contextlib import closing
from itertools import count
from random import Random
from types import SimpleNamespace

import pytest

from anchor.fsm import StateMachine
from anchor.node.diskspace import quota
from anchor.storage import RocksState

RECORDS, RECORD_BYTES = 400, 1000


@pytest.fixture
def size_at_start(tmp_path, monkeypatch):
    """Return a function that starts on a slow machine, which measures one record in each step."""
    monkeypatch.setattr(quota, "STEP_SECONDS", 0)

    def start(quota_bytes, step_seconds):
        clock = SimpleNamespace(monotonic=count(step=step_seconds).__next__)
        monkeypatch.setattr(quota, "time", clock)
        directory = SimpleNamespace(state=state)
        usage = quota.QuotaUsage(directory, machine, quota_bytes, lambda _: None, lambda: None)
        return usage.measure()

    with closing(RocksState(tmp_path / "state", create=True)) as state:
        machine, rng = StateMachine(state), Random(1)
        state.write({b"k%03d" % number: rng.randbytes(RECORD_BYTES) for number in range(RECORDS)})
        state.flush()
        yield start


def test_a_node_over_its_quota_knows_that_before_it_serves(size_at_start):
    assert size_at_start(300_000, step_seconds=0.01) >= 300_000


def test_a_node_whose_files_fit_the_quota_does_not_wait_for_the_scan(size_at_start):
    assert size_at_start(16 << 20, step_seconds=0.01) < 200_000


def test_a_long_scan_does_not_prevent_the_start(size_at_start):
    assert size_at_start(300_000, step_seconds=1) < 200_000


def test_writes_do_not_outrun_the_measurement(tmp_path, monkeypatch):
    monkeypatch.setattr(quota, "STEP_SECONDS", 0)  # Each step measures one record.
    quota_bytes, written_bytes, rng = 500_000, 0, Random(1)
    with closing(RocksState(tmp_path / "state", create=True)) as state:
        directory, machine = SimpleNamespace(state=state), StateMachine(state)
        usage = quota.QuotaUsage(directory, machine, quota_bytes, lambda _: None, lambda: None)
        while usage.measure() < quota_bytes:
            state.write({b"k" + rng.randbytes(8): rng.randbytes(RECORD_BYTES) for _ in range(10)})
            written_bytes += 10 * RECORD_BYTES
    assert written_bytes == pytest.approx(quota_bytes, rel=0.1)
