"""Members that restart at new addresses rejoin automatically and keep their data."""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from typing import Any

import pytest

from tests.support.cluster.processes import NodeProcess, running_cluster
from tests.support.ports import free_ports
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


def move(*nodes: NodeProcess) -> None:
    """Give stopped nodes new ports and update their ``--peers``."""
    ports = free_ports(2 * len(nodes))
    for number, node in enumerate(nodes):
        node.port, node.http_port = ports[2 * number : 2 * number + 2]
    for node in nodes:
        node._peers = [other.address for other in nodes if other is not node]


def addresses_known_to(node: NodeProcess) -> dict[str, tuple[str, str]]:
    """Return the members' addresses as this node knows them, or nothing if uncommitted."""
    known: dict[str, Any] = json.loads(node.request("GET", "/members")[2])
    if not known["committed"]:
        return {}
    return {each["id"]: (each["address"], each["http_address"]) for each in known["members"]}


def test_members_change_addresses_but_a_copy_of_one_cannot_start(tmp_path: Path) -> None:
    """All move at once, find each other through ``--peers`` and publish their client addresses.

    Then one moves alone. Two running copies of that member could vote twice.
    """
    with running_cluster(tmp_path, 3) as cluster:
        assert cluster.nodes[0].request("PUT", "/kv/k", b"v")[0] == 200
        for node in cluster.nodes:
            assert node.stop() == 0
        move(*cluster.nodes)
        for node in cluster.nodes:
            node.start()
        cluster.wait_until_healthy()
        expected = {n.node_id: (n.address, f"{n.host}:{n.http_port}") for n in cluster.nodes}
        for node in cluster.nodes:
            eventually(
                "addresses are updated", lambda node=node: addresses_known_to(node) == expected
            )
            assert node.request("GET", "/kv/k")[2] == b"v"

        moved, other = cluster.nodes[1], cluster.nodes[2]
        assert moved.stop() == 0
        shutil.copytree(moved.directory, tmp_path / "copy")
        moved.port, moved.http_port = free_ports(2)
        moved.start()
        cluster.wait_until_healthy()
        new_addresses = (moved.address, f"{moved.host}:{moved.http_port}")
        eventually(
            "the address is updated",
            lambda: addresses_known_to(other).get(moved.node_id) == new_addresses,
        )
        ports = free_ports(2)
        peers = [node.address for node in cluster.nodes]
        copy = NodeProcess(moved.node_id, (ports[0], ports[1]), tmp_path / "copy", peers)
        copy.log_path = tmp_path / "copy.log"
        cluster.nodes.append(copy)
        copy.start()
        eventually("the copy exits", lambda: copy.has_exited)
        assert f"is already running at {moved.address}" in copy.log_path.read_text()
