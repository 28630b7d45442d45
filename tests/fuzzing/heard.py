"""What a real cluster says and writes in some seconds: better to begin with than what tests make.

``gather`` leaves in a directory: ``calls``, all that three nodes heard (``eavesdropper.py``);
``node1`` and ``node2``, the data directories of two that were killed; ``backup``, a file.
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path
from typing import TYPE_CHECKING
from unittest import mock

from anchor.transport import codec
from tests.cluster.processes import Cluster, eventually, running_cluster
from tests.fuzzing.eavesdropper import VARIABLE

if TYPE_CHECKING:
    from collections.abc import Iterator

FLAGS = ("--snapshot-entries", "60", "--election-timeout", "600ms")
EAVESDROPPER = Path(__file__).with_name("eavesdropper.py")


def gather(directory: Path) -> None:
    """Run three nodes through all that they know, and keep what comes of it. Some 20 seconds."""
    (directory / "nodes").mkdir(parents=True)
    environment = {"FILE_UNDER_TEST": str(EAVESDROPPER), VARIABLE: str(directory / "calls")}
    with (
        mock.patch.dict(os.environ, environment),
        running_cluster(directory / "nodes", 3, *FLAGS) as cluster,
    ):
        _live(cluster)
        (directory / "backup").write_bytes(cluster.nodes[0].request("GET", "/snapshot")[2])
        cluster.kill_all()
    for name in ("node1", "node2"):
        shutil.move(directory / "nodes" / name, directory / name)
        (directory / name / "ballast").unlink()  # it has no content
    shutil.rmtree(directory / "nodes")


def calls(directory: Path) -> Iterator[tuple[str, bytes]]:
    """Give each thing once: who reads it, and the bytes."""
    for line in sorted(set((directory / "calls").read_text().splitlines())):
        name, wire = line.split(" ")
        yield name, bytes.fromhex(wire)


def payloads(directory: Path) -> Iterator[bytes]:
    """Give what the log's entries say."""
    for name, wire in calls(directory):
        if name == "decode_append":
            _, message = codec.decode_append(wire)
            yield from (entry.payload for entry in message.entries if entry.kind == 1)


def _live(cluster: Cluster) -> None:
    node1, node2, node3 = cluster.nodes
    for number in range(40):
        once = {"Idempotency-Key": f"key-{number}"}
        node2.request("PUT", f"/kv/k{number % 9}", b"%d" % number * number, once)
        node3.request("DELETE", f"/kv/k{number % 7}", headers={"If-Match": "*"})
    node1.request("POST", "/sessions", b'{"ttl_seconds": 5}')
    node3.kill()
    for number in range(150):  # until it needs a snapshot
        node1.request("PUT", f"/kv/k{number}", b"x" * number)
    node3.start()
    cluster.wait_until_healthy()
    node2.request("POST", "/leader", b"{}")
    node1.request("POST", "/remove", b'{"id": "node3"}')
    eventually("node3 is out", lambda: len((node1.status() or {})["peers"]) == 1)
    for number in range(5):  # one by one: each is on the disk before the next
        node1.request("PUT", "/kv/last", b"%d" % number)
