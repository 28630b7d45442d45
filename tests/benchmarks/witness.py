"""``python -m tests.benchmarks.witness``: how long a fault interrupts two nodes with a witness.

The nodes run with their default settings, and the witness is a directory. One client on each node
writes continuously. The result is the longest time between two acknowledged writes. The faults
of the link and the disks need root and a C compiler.
"""

import argparse
import itertools
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path
from statistics import median

from tests.support.cluster.network import unavailable_reason
from tests.support.cluster.writers import Writers
from tests.support.node.witness_pair import running_fragile_pair, running_pair
from tests.support.waiting import eventually

PAUSE_SECONDS = 0.005  # between a client's writes, and so the resolution


@contextmanager
def killed(_pair, node):
    node.kill()
    yield


@contextmanager
def stopped(_pair, node):
    node.stop()
    yield


@contextmanager
def frozen(_pair, node):
    node.pause()
    try:
        yield
    finally:
        node.resume()


def link_down(pair, _node):
    return pair.link_failure()


def disk_hangs(_pair, node):
    return node.hung_disk()


FAULTS = {
    "The leader is killed": (killed, 0),
    "The follower is killed": (killed, 1),
    "The leader is frozen": (frozen, 0),
    "The follower is frozen": (frozen, 1),
    "The leader is stopped with SIGTERM": (stopped, 0),
    "The follower is stopped with SIGTERM": (stopped, 1),
    "The leader's disk hangs": (disk_hangs, 0),
    "The follower's disk hangs": (disk_hangs, 1),
    "The link between the nodes fails": (link_down, 0),
}


def longest_gap_seconds(pair, fault, position):
    """Inject a fault into the leader (position 0) or the follower, and undo it."""
    with Writers(pair, 2, "key", pause_seconds=PAUSE_SECONDS) as writers:
        eventually("both clients write", lambda: all(r.acknowledged for r in writers.records))
        with fault(pair, pair.leader_first()[position]):
            after = time.monotonic() + 0.1  # responses that were already on their way do not count
            eventually("a write succeeds", lambda: writers.acknowledged_after(after, ""))
            times = sorted(at for record in writers.records for at, _ in record.acknowledged_at)
    pair.restore_redundancy()
    assert pair.leader().lacks(writers.acknowledged) == []
    return max(later - earlier for earlier, later in itertools.pairwise(times))


def main():
    parser = argparse.ArgumentParser("python -m tests.benchmarks.witness", description=__doc__)
    parser.add_argument("--runs", type=int, default=5, help="per fault (5)")
    runs = parser.parse_args().runs
    print("| Fault | Median (s) | Worst (s) |\n| --- | --- | --- |")
    with tempfile.TemporaryDirectory() as name:
        directory, reason = Path(name), unavailable_reason()
        with (running_pair if reason else running_fragile_pair)(directory) as pair:
            for title, (fault, position) in FAULTS.items():
                if fault in {link_down, disk_hangs} and reason:
                    print(f"| {title} | not measured: {reason} | |")
                    continue
                gaps = [longest_gap_seconds(pair, fault, position) for _ in range(runs)]
                print(f"| {title} | {median(gaps):.2f} | {max(gaps):.2f} |", flush=True)


if __name__ == "__main__":
    main()
