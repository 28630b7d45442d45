"""Repeated SIGKILL under load: ``python -m tests.cluster.kill --leader 50 --all 10``.

Clients write through all three nodes. Only one node is down at a time, so a majority is always up,
and every write through a follower must get 200 within the request timeout. In particular, it must
never get ``commit_unknown``.
"""

from __future__ import annotations

import argparse
import random
import statistics
import sys
import tempfile
import time
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

from tests.support.cluster.processes import Cluster, running_cluster
from tests.support.cluster.writers import COMMIT_UNKNOWN, WriteError, Writers, missing_keys
from tests.support.waiting import eventually

MAX_FAILOVER_SECONDS = 3.0
REQUEST_TIMEOUT = "5s"
CLIENTS = 6
SAMPLE_SIZE = 500  # keys from earlier rounds that are checked again


@dataclass
class Round:
    """The result of one leader kill."""

    killed_at: float
    gap_seconds: float  # until a write that began after the kill is acknowledged
    acknowledged: list[str]
    through_followers: int
    errors: list[WriteError]  # excluding the connections that the kill broke


def kill_leader_once(cluster: Cluster, run: str, clients: int = CLIENTS) -> Round:
    """Kill the leader under load."""
    leader = cluster.leader()
    with Writers(cluster, clients, run) as writers:
        eventually(
            "every client has written",
            lambda: all(len(record.acknowledged) > 20 for record in writers.records),
        )
        killed_at = time.monotonic()
        leader.kill()
        dead_at = time.monotonic()
        gap_end = eventually("the next leader responds", lambda: _first_new_write(writers, dead_at))
        eventually("writes continue", lambda: writers.acknowledged_after(gap_end + 0.3, "") or None)
        leader.start()
    cluster.wait_until_healthy()
    cluster.wait_until_caught_up()
    by_others = [
        node_id
        for record in writers.records
        for _, node_id in record.acknowledged_at
        if node_id != leader.node_id
    ]
    errors = [
        error for error in writers.errors if error.has_response or error.node_id != leader.node_id
    ]
    return Round(killed_at, gap_end - killed_at, writers.acknowledged, len(by_others), errors)


def _first_new_write(writers: Writers, dead_at: float) -> float | None:
    """Return when the first write that began after the leader's death was acknowledged.

    Each client had one write in flight, which the old leader may have committed.
    """
    later = [[at for at, _ in each.acknowledged_at if at > dead_at] for each in writers.records]
    return min((times[1] for times in later if len(times) > 1), default=None)


def kill_all_once(cluster: Cluster, run: str) -> list[str]:
    """Kill all nodes under load, restart them, and return the acknowledged keys."""
    with Writers(cluster, CLIENTS, run) as writers:
        eventually(
            "every client has written",
            lambda: all(len(record.acknowledged) > 20 for record in writers.records),
        )
        cluster.kill_all()
    for node in cluster.nodes:
        node.start()
    cluster.wait_until_healthy()
    cluster.wait_until_caught_up()
    return writers.acknowledged


def check_no_loss(
    cluster: Cluster, fresh: list[str], earlier: list[str], rng: random.Random
) -> None:
    """Check on every node that no acknowledged write is missing."""
    sample = fresh + rng.sample(earlier, min(SAMPLE_SIZE, len(earlier)))
    for node in cluster.nodes:
        lost = missing_keys(node, sample)
        assert not lost, (
            f"{len(lost)} acknowledged writes are missing on {node.node_id}: {lost[:5]}"
        )


def main() -> int:
    """Run the requested rounds and print the results."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--leader", type=int, default=50)
    parser.add_argument("--all", type=int, default=10)
    parser.add_argument("--clients", type=int, default=CLIENTS)
    arguments = parser.parse_args()
    rng = random.Random(1)
    rounds: list[Round] = []
    known: list[str] = []
    with (
        tempfile.TemporaryDirectory() as directory,
        running_cluster(Path(directory), 3, "--request-timeout", REQUEST_TIMEOUT) as cluster,
    ):
        for number in range(arguments.leader):
            result = kill_leader_once(cluster, f"leader{number}", arguments.clients)
            check_no_loss(cluster, result.acknowledged, known, rng)
            known += result.acknowledged
            rounds.append(result)
            print(
                f"leader {number + 1}: {result.gap_seconds:.2f} s, {len(known)} acknowledged, "
                f"errors: {[str(error) for error in result.errors]}",
                flush=True,
            )
            if result.errors or result.gap_seconds >= MAX_FAILOVER_SECONDS:
                print(cluster.logs(), flush=True)
        for number in range(arguments.all):
            fresh = kill_all_once(cluster, f"all{number}")
            check_no_loss(cluster, fresh, known, rng)
            known += fresh
            print(f"all {number + 1}: {len(known)} acknowledged, none missing", flush=True)
        lost = missing_keys(cluster.nodes[0], known)
        assert not lost, lost[:5]
    print(f"{len(known)} acknowledged writes, none missing")
    return report(rounds)


def report(rounds: list[Round]) -> int:
    """Print failover statistics. Return 1 after a ``commit_unknown`` or a slow failover."""
    if not rounds:
        return 0
    gaps = [result.gap_seconds for result in rounds]
    errors = Counter(error.code for result in rounds for error in result.errors)
    unknown = errors.pop(COMMIT_UNKNOWN, 0)
    print(f"failover: median {statistics.median(gaps):.2f} s, worst {max(gaps):.2f} s")
    print(
        f"{len(rounds)} leader kills, request timeout {REQUEST_TIMEOUT}, "
        f"{sum(len(result.acknowledged) for result in rounds)} writes, "
        f"{sum(result.through_followers for result in rounds)} of them through followers: "
        f"{unknown} {COMMIT_UNKNOWN} while a majority was up, other errors: {dict(errors)}"
    )
    late = [f"{gap:.2f} s" for gap in gaps if gap >= MAX_FAILOVER_SECONDS]
    if late:
        print(f"{len(late)} kept clients waiting for over {MAX_FAILOVER_SECONDS} s: {late}")
    return 1 if unknown or late else 0


if __name__ == "__main__":
    sys.exit(main())
