"""Repeated crashes at every failpoint: ``python -m tests.cluster.crash --times 20``.

Clients write to three nodes. One node, as leader or follower, crashes at a failpoint
(:mod:`anchor.system.failpoints`) and restarts. It must then converge with the majority, and no
acknowledged write may be missing.
"""

from __future__ import annotations

import argparse
import random
import sys
import tempfile
import time
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from anchor.system.failpoints import POINTS, VARIABLE
from tests.support.cluster.processes import Cluster, NodeProcess, running_cluster
from tests.support.cluster.writers import PAUSE_SECONDS, Writers, missing_keys
from tests.support.waiting import READY_SECONDS, eventually

MAX_LEADER_CHANGES = 3  # how often the leader is stopped so that the victim may take over
SAMPLE_SIZE = 300  # keys checked per round
# Failpoints on every write's path. They are hit several times before the crash.
HOT_POINTS = ("append", "mark", "background", "send", "promise", "apply")
# Failpoints in the installation of a snapshot.
SNAPSHOT_POINTS = ("receive", "install", "switch")
# Failpoints that a leader never reaches.
FOLLOWER_POINTS = (*SNAPSHOT_POINTS, "promise")
# Failpoints before a node becomes a member; tests/storage and test_invitation.py cover them.
EXCLUDED_POINTS = ("create", "reset")
# A few seconds of writes must cause several snapshots.
FLAGS = ("--snapshot-entries", "50", "--election-timeout", "600ms")


def member_failpoints() -> list[str]:
    """Return the failpoints that a member can reach."""
    return [name for name in POINTS if not name.startswith(EXCLUDED_POINTS)]


@dataclass
class CrashCampaign:
    """Crashes the nodes of one cluster at failpoints."""

    cluster: Cluster
    rng: random.Random
    pause_seconds: float = PAUSE_SECONDS  # between the writes of each client
    max_extra_hits: int = 200  # of a hot failpoint before the crash
    acknowledged: int = 0
    rounds: int = 0

    def crash_at(self, name: str, *, as_leader: bool) -> str:
        """Crash a node at a failpoint under load, restart and verify it, and return its role."""
        self.rounds += 1
        victim = self._arm(name, min_hits=100 if as_leader else 10)
        with self._writers(name) as writers:
            change_leader = as_leader and not name.startswith(FOLLOWER_POINTS)
            role = self._wait_for_crash(
                victim, change_leader=change_leader or name.startswith("vote")
            )
            self._wait_for_others(victim)
        victim.start()
        self.cluster.wait_until_healthy()
        self.cluster.wait_until_caught_up()
        self._check(writers.acknowledged, victim)
        self.acknowledged += len(writers.acknowledged)
        return role

    def _writers(self, name: str) -> Writers:
        return Writers(self.cluster, 3, f"{name}/{self.rounds}", pause_seconds=self.pause_seconds)

    def _arm(self, name: str, min_hits: int) -> NodeProcess:
        """Restart a follower with the failpoint set.

        ``min_hits`` gives it time to become leader.
        """
        leader = self.cluster.leader()
        victim = self.rng.choice([node for node in self.cluster.nodes if node is not leader])
        hits = min_hits + self.rng.randrange(self.max_extra_hits)
        nth = hits if name.startswith(HOT_POINTS) else 1
        victim.kill()
        if name.startswith(SNAPSHOT_POINTS):
            self._leave_behind(victim)
        victim.start(**{VARIABLE: f"{name}:{nth}"})
        return victim

    def _leave_behind(self, victim: NodeProcess) -> None:
        """Write until the other nodes have compacted the entries that the victim needs."""
        others = [node for node in self.cluster.nodes if node is not victim]
        before = max(_status(node)["last_log_index"] for node in others)
        with self._writers("behind") as writers:
            eventually(
                "the other nodes compact their logs",
                lambda: all(_status(node)["first_log_index"] > before for node in others),
            )
        self.acknowledged += len(writers.acknowledged)
        for node in others:  # a leader still caches compacted entries
            node.kill()
            node.start()
        eventually("a leader is elected", lambda: any(_is_leader(node) for node in others))

    def _wait_for_crash(self, victim: NodeProcess, *, change_leader: bool) -> str:
        """Wait for the victim to crash, optionally forcing leader changes. Return its last role."""
        deadline = time.monotonic() + READY_SECONDS
        role = "starting"
        attempts = MAX_LEADER_CHANGES if change_leader else 0
        while not victim.has_exited:
            status = victim.status()
            assert time.monotonic() < deadline, f"the point was never reached: {status}"
            if status is not None:
                role = str(status["role"])
            if attempts and role == "follower" and self._restart_leader(victim):
                attempts -= 1
            time.sleep(0.1)
        assert victim.process is not None
        code, victim.process = victim.process.returncode, None
        log_tail = victim.log_path.read_text()[-2000:]
        assert "terminated by SIGKILL" in log_tail, (
            f"{victim.node_id} ended with {code}: {log_tail}"
        )
        return role

    def _restart_leader(self, victim: NodeProcess) -> bool:
        """Restart the leader, which transfers leadership, possibly to the victim.

        Return False if the victim has just started and knows no leader yet.
        """
        status = victim.status()
        for node in self.cluster.nodes:
            if status is not None and node.node_id == status["leader_id"] and node is not victim:
                assert node.stop() == 0
                node.start()
                eventually("the node restarts", lambda node=node: node.status())  # type: ignore[misc]
                return True
        return False

    def _wait_for_others(self, victim: NodeProcess) -> None:
        node = next(node for node in self.cluster.nodes if node is not victim)
        eventually("the other nodes accept writes", lambda: _put(node))

    def _check(self, acknowledged: list[str], victim: NodeProcess) -> None:
        """Check a large sample of the writes on the victim, and a smaller one on the others."""
        for node in self.cluster.nodes:
            sample_size = SAMPLE_SIZE if node is victim else SAMPLE_SIZE // 5
            keys = self.rng.sample(acknowledged, min(sample_size, len(acknowledged)))
            keys += acknowledged[-20:]
            lost = missing_keys(node, keys)
            assert not lost, f"{node.node_id} lost acknowledged writes: {lost[:5]}"


def _status(node: NodeProcess) -> dict[str, Any]:
    return eventually("the node responds", node.status)


def _is_leader(node: NodeProcess) -> bool:
    status = node.status()
    return status is not None and status["role"] == "leader"


def _put(node: NodeProcess) -> bool:
    try:
        return node.request("PUT", "/kv/goes-on", b"x")[0] == 200
    except OSError:
        return False


def main() -> int:
    """Run the requested rounds over all failpoints and print a table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--times", type=int, default=20)
    parser.add_argument("--minutes", type=float, default=24 * 60.0, help="time limit")
    parser.add_argument("--points", default=",".join(member_failpoints()))
    parser.add_argument("--seed", type=int, default=1)
    arguments = parser.parse_args()
    names = arguments.points.split(",")
    began = time.monotonic()
    roles: dict[str, Counter[str]] = {name: Counter() for name in names}
    with tempfile.TemporaryDirectory() as path, running_cluster(Path(path), 3, *FLAGS) as cluster:
        campaign = CrashCampaign(cluster, random.Random(arguments.seed))
        for number in range(arguments.times):
            for name in names:
                if time.monotonic() - began > 60 * arguments.minutes:
                    break
                roles[name][campaign.crash_at(name, as_leader=number % 2 == 0)] += 1
            print(f"round {number + 1}: {time.monotonic() - began:.0f} s", flush=True)
    for name in names:
        summary = ", ".join(f"{count} as {role}" for role, count in sorted(roles[name].items()))
        print(f"{name:18} {roles[name].total():3} crashes ({summary}), all equal after")
    print(
        f"{campaign.rounds} crashes in {time.monotonic() - began:.0f} s, "
        f"{campaign.acknowledged} acknowledged writes, none missing"
    )
    return 0


if __name__ == "__main__":
    sys.exit(main())
