"""Exactly-once writes under failover: ``python -m tests.cluster.counters --seconds 600``.

16 clients increment 4 counters with compare-and-swap in sessions, while the leader is killed or
paused every two seconds. At the end, each counter must equal the number of acknowledged increments
on every node, and each value must have been written exactly once.

``--without-sessions`` shows why sessions are needed. With ``--one-at-a-time``, a majority is always
up, so no client may get a 5xx response such as ``commit_unknown``.
"""

from __future__ import annotations

import argparse
import itertools
import shutil
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Collection
from dataclasses import dataclass
from pathlib import Path

from tests.support.cluster.counter_client import ClientStats, CounterClient, ServerError
from tests.support.cluster.leader_faults import LeaderFaults
from tests.support.cluster.processes import Cluster, running_cluster
from tests.support.waiting import eventually

CLIENTS = 16
COUNTERS = [f"counter{number}" for number in range(4)]
FLAGS = ("--snapshot-entries", "500")
MIB = 1 << 20
MAX_VIOLATIONS_SHOWN = 20


@dataclass
class RunResult:
    """The result of a run."""

    seconds: float
    client_stats: list[ClientStats]
    counters_by_node: dict[str, dict[str, int]]  # counter values by node
    kills: int
    pauses: int
    memory_mib: dict[str, int]

    @property
    def acknowledged(self) -> Counter[str]:
        """Acknowledged increments by counter."""
        return Counter(
            counter for stats in self.client_stats for counter, _, _ in stats.acknowledged
        )

    @property
    def total_error(self) -> int:
        """The total error of all counters on the worst node."""
        return max(
            sum(abs(counters[name] - self.acknowledged[name]) for name in COUNTERS)
            for counters in self.counters_by_node.values()
        )

    @property
    def errors(self) -> list[ServerError]:
        """The 5xx responses that clients received."""
        return [error for stats in self.client_stats for error in stats.errors]

    @property
    def client_violations(self) -> list[str]:
        """The violations that clients observed directly."""
        return [each for stats in self.client_stats for each in stats.violations]

    @property
    def violations(self) -> list[str]:
        """All violations of the guarantees for sessions."""
        violations = []
        for node_id, counters in self.counters_by_node.items():
            violations += [
                f"{name} is {value} on {node_id}; {self.acknowledged[name]} were acknowledged"
                for name, value in counters.items()
                if value != self.acknowledged[name]
            ]
        for name in COUNTERS:
            violations += check_values(
                name, [done for stats in self.client_stats for done in stats.acknowledged]
            )
        return violations + self.client_violations

    @property
    def longest_gap(self) -> float:
        """The longest time without an acknowledged increment, in seconds."""
        times = sorted(at for stats in self.client_stats for at in stats.acknowledged_at)
        return max((b - a for a, b in itertools.pairwise(times)), default=self.seconds)


def check_values(name: str, done: list[tuple[str, int, str]]) -> list[str]:
    """Check that a counter's values are consecutive and that their ETags increase."""
    values = sorted(
        (value, int(etag.strip('"'))) for counter, value, etag in done if counter == name
    )
    violations = [
        f"{name}: {value} at {index} does not come after {before} at {before_index}"
        for (before, before_index), (value, index) in itertools.pairwise(values)
        if value != before + 1 or index <= before_index
    ]
    return violations[:5]


def run(
    directory: Path,
    seconds: float,
    seed: int,
    *,
    in_session: bool = True,
    one_at_a_time: bool = False,
    pause_seconds: float = 0.0,
    is_enough: Callable[[Collection[ClientStats], LeaderFaults], bool] = lambda *_: True,
) -> RunResult:
    """Run the workload, heal the cluster, resolve pending writes and read the counters.

    The run continues beyond ``seconds`` until ``is_enough`` holds. Each client sleeps
    ``pause_seconds`` between increments.
    """
    with running_cluster(directory, 3, *FLAGS) as cluster:
        for name in COUNTERS:
            assert cluster.nodes[0].request("PUT", f"/kv/{name}", b"0")[0] == 200
        clients = [
            CounterClient(
                cluster.nodes, number, seed, COUNTERS, directory,
                in_session=in_session, pause_seconds=pause_seconds,
            )
            for number in range(CLIENTS)
        ]  # fmt: skip
        client_stats = [client.stats for client in clients]
        began = time.monotonic()
        with LeaderFaults(cluster, seed, one_at_a_time=one_at_a_time) as faults:
            for client in clients:
                client.start()
            time.sleep(seconds)
            eventually("the run has covered enough cases", lambda: is_enough(client_stats, faults))
            for client in clients:
                client.stop()
            for client in clients:
                client.join(30)
            duration = time.monotonic() - began
        assert not faults.violations, faults.violations
        (directory / "faults.log").write_text(
            "".join(f"{at:.3f} {event}\n" for at, event in faults.log)
        )
        cluster.wait_until_healthy()
        for client in clients:
            client.settle()
        cluster.wait_until_caught_up()
        return RunResult(
            duration,
            client_stats,
            {
                node.node_id: counters_on(cluster, number)
                for number, node in enumerate(cluster.nodes)
            },
            faults.kills,
            faults.pauses,
            {node.node_id: node.memory_bytes() // MIB for node in cluster.nodes},
        )


def counters_on(cluster: Cluster, number: int) -> dict[str, int]:
    """Return the counters in one node's local state."""
    values = {}
    for name in COUNTERS:
        stale = {"X-Consistency": "stale"}
        code, _, body = cluster.nodes[number].request("GET", f"/kv/{name}", headers=stale)
        assert code == 200
        values[name] = int(body)
    return values


def report(result: RunResult) -> None:
    """Print the run's statistics."""
    client_stats = result.client_stats
    errors = Counter(error.code for error in result.errors)
    done = result.acknowledged.total()
    print(
        f"{result.seconds:.0f} s, {result.kills} leaders killed, {result.pauses} paused; "
        f"longest time without an increment: {result.longest_gap:.1f} s"
    )
    print(
        f"{done} increments done ({done / result.seconds:.0f} a second), "
        f"{sum(stats.conflicts for stats in client_stats)} conflicts (412)"
    )
    print(
        f"attempts without a response: {sum(stats.unanswered for stats in client_stats)}; "
        f"errors: {dict(errors)}; "
        f"{sum(stats.replayed for stats in client_stats)} responses replayed to a retry, "
        f"{sum(stats.resent for stats in client_stats)} writes resent after their response, "
        f"{sum(stats.settled for stats in client_stats)} resolved at the end"
    )
    print(f"memory: {result.memory_mib} MiB")
    for name in COUNTERS:
        values = {node_id: counters[name] for node_id, counters in result.counters_by_node.items()}
        print(f"{name}: {result.acknowledged[name]} done, {values}")


def main() -> int:
    """Run the campaign, and keep its logs and data if it fails."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else "")
    parser.add_argument("--seconds", type=float, default=600.0)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--without-sessions", action="store_true")
    parser.add_argument("--one-at-a-time", action="store_true", help="always keep a majority up")
    parser.add_argument("--keep", action="store_true", help="keep logs, histories and data")
    arguments = parser.parse_args()
    in_session = not arguments.without_sessions
    directory = Path(tempfile.mkdtemp(prefix="counters-"))
    try:
        result = run(
            directory,
            arguments.seconds,
            arguments.seed,
            in_session=in_session,
            one_at_a_time=arguments.one_at_a_time,
        )
    except BaseException:
        print(f"seed {arguments.seed}; logs, histories and data are in {directory}")
        raise
    report(result)
    violations = result.violations if in_session else result.client_violations
    if arguments.one_at_a_time:
        violations += [f"while a majority was up: {error}" for error in result.errors]
    if violations:
        print("\n".join(violations[:MAX_VIOLATIONS_SHOWN]))
        print(f"{len(violations)} violations; the counters are off by {result.total_error}")
        print(f"seed {arguments.seed}; logs, histories and data are in {directory}")
        return 1
    print("exact" if in_session else f"off by {result.total_error} without sessions")
    if arguments.keep:
        print(f"logs, histories and data are in {directory}")
    else:
        shutil.rmtree(directory)
    return 0


if __name__ == "__main__":
    sys.exit(main())
