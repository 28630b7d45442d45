"""A short version of the heavy profile: one cluster, less data, and no pauses."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.soak.heavy.client import SOURCE
from tests.soak.heavy.cluster import HeavyHosts, Variant
from tests.soak.heavy.dataset import Dataset
from tests.soak.heavy.monitor import Monitor
from tests.soak.heavy.mounts import isolate_mounts
from tests.soak.heavy.rounds import Round
from tests.support.cluster.loop_disk import unavailable_reason
from tests.support.programs.golang import build_program

pytestmark = pytest.mark.extended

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


@pytest.mark.exclusive  # Its nodes have a raised priority, and would starve other tests.
def test_heavy_clients_and_bad_disks_harm_no_other_client(tmp_path: Path) -> None:
    if (reason := unavailable_reason()) is not None:
        pytest.skip(reason)
    build_program(SOURCE)
    root = Path(__file__).parents[3]
    assert subprocess.call([sys.executable, "-m", __name__, tmp_path], cwd=root) == 0


def run_steps(directory: Path) -> None:
    """This needs a process of its own, because other tests' namespaces would keep its disks."""
    isolate_mounts()
    with HeavyHosts(directory, Variant("plain")) as hosts, Monitor(hosts.all) as monitor:
        finished = Round("slice", hosts, Dataset(SCALE), monitor)
        finished.run(STEPS)
    print(*(text for _, text in finished.timeline), hosts.cluster.logs(), sep="\n")
    assert not finished.totals.violations, "\n".join(finished.totals.violations)
    assert finished.totals.peaks.stalls["cpu"] > 0, "the stalls were not measured"


if __name__ == "__main__":
    run_steps(Path(sys.argv[1]))
