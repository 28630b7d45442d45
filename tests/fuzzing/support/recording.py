"""Records the traffic and files of a real cluster, which make better seeds than test data.

``record`` leaves these in a directory: ``calls``, the peer messages that three nodes received;
``node1`` and ``node2``, the data directories of two killed nodes; and ``backup``, a backup file.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

from anchor.transport import codec
from tests.fuzzing.support.recording_node import VARIABLE
from tests.support.cluster.processes import Cluster, running_cluster
from tests.support.waiting import eventually

FLAGS = ("--snapshot-entries", "60", "--election-timeout", "600ms")
RECORDING_NODE = Path(__file__).with_name("recording_node.py")


def record(directory: Path) -> None:
    """Run three nodes through all their features and keep the results. Takes about 20 s."""
    (directory / "nodes").mkdir(parents=True)
    environment = {"FILE_UNDER_TEST": str(RECORDING_NODE), VARIABLE: str(directory / "calls")}
    with (
        mock.patch.dict(os.environ, environment),
        running_cluster(directory / "nodes", 3, *FLAGS) as cluster,
    ):
        _run_workload(cluster)
        (directory / "backup").write_bytes(cluster.nodes[0].request("GET", "/snapshot")[2])
        cluster.kill_all()
    for name in ("node1", "node2"):
        shutil.move(directory / "nodes" / name, directory / name)
        (directory / name / "ballast").unlink()  # it has no meaningful content
    shutil.rmtree(directory / "nodes")


def calls(directory: Path) -> Iterator[tuple[str, bytes]]:
    """Yield each distinct recorded message as (decoder name, bytes)."""
    for line in sorted(set((directory / "calls").read_text().splitlines())):
        name, wire = line.split(" ")
        yield name, bytes.fromhex(wire)


def payloads(directory: Path) -> Iterator[bytes]:
    """Yield the payloads of the recorded command entries."""
    for name, wire in calls(directory):
        if name == "decode_append":
            _, message = codec.decode_append(wire)
            yield from (entry.payload for entry in message.entries if entry.kind == 1)


def _run_workload(cluster: Cluster) -> None:
    node1, node2, node3 = cluster.nodes
    for number in range(40):
        headers = {"Idempotency-Key": f"key-{number}"}
        node2.request("PUT", f"/kv/k{number % 9}", b"%d" % number * number, headers)
        node3.request("DELETE", f"/kv/k{number % 7}", headers={"If-Match": "*"})
    node1.request("POST", "/sessions", b'{"ttl_seconds": 5}')
    node3.kill()
    for number in range(150):  # enough that node3 needs a snapshot
        node1.request("PUT", f"/kv/k{number}", b"x" * number)
    node3.start()
    cluster.wait_until_healthy()
    node2.request("POST", "/leader", b"{}")
    node1.request("POST", "/remove", b'{"id": "node3"}')
    eventually("node3 is removed", lambda: len((node1.status() or {})["peers"]) == 1)
    for number in range(5):  # sequential, so that each is synced separately
        node1.request("PUT", "/kv/last", b"%d" % number)
