"""Records traces of real clusters whose leaders are killed and paused."""

from __future__ import annotations

import itertools
import json
import os
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from http.client import HTTPException
from pathlib import Path
from unittest import mock

from tests.support.cluster.processes import Cluster, NodeProcess, running_cluster
from tests.support.waiting import eventually
from tests.tla.traces import Step, Trace, completed

RECORDED_NODE = Path(__file__).with_name("recorded_node.py")
CLIENTS = 3
TIMEOUT_SECONDS = 6.0
SHORT_TIMEOUTS = ("--election-timeout=400ms", "--heartbeat=40ms", "--request-timeout=1s")


@contextmanager
def _recorded_cluster(directory: Path, count: int, *flags: str) -> Iterator[Cluster]:
    journals = directory / "journals"
    journals.mkdir()
    recorded = {"FILE_UNDER_TEST": str(RECORDED_NODE), "RECORD_INTO": str(journals)}
    # Frequent snapshots, so that a node that was down receives one.
    with (
        mock.patch.dict(os.environ, recorded),
        running_cluster(directory, count, "--snapshot-entries", "40", *flags) as cluster,
    ):
        yield cluster


def record(directory: Path, rounds: int, writes: int) -> Trace:
    """Kill and pause the leader of three nodes ``rounds`` times while clients write."""
    with _recorded_cluster(directory, 3) as cluster:
        write(cluster.nodes, "first", writes)
        for number in range(rounds):
            leader = cluster.leader()
            others = [node for node in cluster.nodes if node is not leader]
            leader.kill()
            write(others, f"killed{number}", writes)
            leader.start()
            cluster.wait_until_healthy()
            leader = cluster.leader()
            others = [node for node in cluster.nodes if node is not leader]
            leader.pause()
            write(others, f"stopped{number}", writes)
            leader.resume()
            write(cluster.nodes, f"back{number}", writes)
        cluster.wait_until_caught_up()
    return read(directory / "journals")


def record_pair(directory: Path, rounds: int, writes: int) -> Trace:
    """Fail over between two nodes with a witness ``rounds`` times while clients write and read.

    Each round kills the leader, restarts the survivor, and later pauses the leader.
    """
    flags = (f"--witness={directory / 'witness'}", *SHORT_TIMEOUTS)
    with _recorded_cluster(directory, 2, *flags) as cluster:
        for number in range(rounds):
            leader, other = _redundant_pair(cluster)
            _write_and_read(other, f"both{number}", writes)
            leader.kill()
            _write_and_read(other, f"killed{number}", writes)
            other.kill()
            other.start()
            eventually("the survivor responds", other.status)
            _write_and_read(other, f"restarted{number}", writes)
            leader.start()
            leader, other = _redundant_pair(cluster)
            leader.pause()
            _write_and_read(other, f"stopped{number}", writes)
            leader.resume()
        _redundant_pair(cluster)
    return read(directory / "journals")


def _redundant_pair(cluster: Cluster) -> list[NodeProcess]:
    """Wait until both nodes trust the witness and know of no holders. The leader comes first."""

    def is_redundant(node: NodeProcess) -> bool:
        witness = (node.status() or {}).get("witness") or {}
        return witness.get("state") == "ok" and not witness["degraded"]

    eventually("the pair is redundant", lambda: all(map(is_redundant, cluster.nodes)))
    leader = cluster.leader()
    return sorted(cluster.nodes, key=lambda node: node is not leader)


def _write_and_read(node: NodeProcess, prefix: str, writes: int) -> None:
    write([node], prefix, writes)
    for consistency in ("linearizable", "lease"):
        get = partial(_is_read, node, f"/kv/{prefix}-0-0", consistency)
        eventually(f"a {consistency} read succeeds", get)


def _is_read(node: NodeProcess, path: str, consistency: str) -> bool:
    status, _, body = node.request("GET", path, headers={"X-Consistency": consistency})
    assert status == 200 or status > 500, body
    return status == 200


def write(nodes: Sequence[NodeProcess], prefix: str, writes: int) -> None:
    """Have each client make ``writes`` writes, through any node that responds."""
    with ThreadPoolExecutor(CLIENTS) as clients:
        names = [f"{prefix}-{client}" for client in range(CLIENTS)]
        list(clients.map(partial(_write_some, nodes, writes), names))


def _write_some(nodes: Sequence[NodeProcess], writes: int, name: str) -> None:
    rotation = itertools.cycle(nodes)
    for number in range(writes):
        while not _is_written(next(rotation), f"/kv/{name}-{number}"):
            pass  # that node had no leader; try the next


def _is_written(node: NodeProcess, path: str) -> bool:
    try:
        return node.request("PUT", path, b"value", timeout=TIMEOUT_SECONDS)[0] == 200
    except OSError, HTTPException:
        return False


def read(journals: Path) -> Trace:
    """Merge the journals of all processes by their shared monotonic clock."""
    written = [
        json.loads(line) for path in journals.iterdir() for line in path.read_text().splitlines()
    ]
    written.sort(key=lambda line: line[0])  # stable: each process's own order stays
    return completed(Step(by, action, fields) for _, by, action, fields in written)
