"""A short version of the heavy profile: one cluster, less data, and no pauses."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cluster.harness.loop_disk import unavailable_reason
from tests.soak.heavy.client import SOURCE
from tests.soak.heavy.cluster import HeavyHosts, Variant
from tests.soak.heavy.dataset import Dataset
from tests.soak.heavy.monitor import Monitor
from tests.soak.heavy.rounds import Round
from tests.support.programs.golang import build_program

SCALE = 0.16  # 40 MB, the least that has enough keys for every burst
STEPS = (
    "bursts",
    "largest-values",
    "full-listings",
    "repeated-gets",
    "stalled-watchers",
    "fan-out",
    "oversized-bodies",
    "forgotten-leases",
    "leases-with-keys",
    "leaked-connections",
    "abandoned-watches",
    "overwritten-key",
    "hung-follower",
    "power-cuts-all",
)


@pytest.mark.long
def test_heavy_clients_and_bad_disks_harm_no_other_client(tmp_path: Path) -> None:
    if (reason := unavailable_reason()) is not None:
        pytest.skip(reason)
    with HeavyHosts(tmp_path, Variant("plain")) as hosts, Monitor(hosts.all) as monitor:
        build_program(SOURCE)
        finished = Round("slice", hosts, Dataset(SCALE), monitor)
        finished.run(STEPS)
    print(*(text for _, text in finished.timeline), hosts.cluster.logs(), sep="\n")
    assert not finished.totals.violations, "\n".join(finished.totals.violations)
    assert finished.totals.peaks.stalls["cpu"] > 0, "the stalls were not measured"
