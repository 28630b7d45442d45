"""A data directory is rolled back, as by restoring a VM snapshot or a file-level backup."""

from __future__ import annotations

from pathlib import Path

import gevent
import pytest

from anchor.backup.recovery import examine
from anchor.node.peer_handler import PeerHandler
from anchor.transport import LocalMember, Transport
from tests.cluster.members.support import fails_to_start, post, rolled_back, write
from tests.support.cluster.processes import NodeProcess, running_cluster
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


def test_rolled_back_node_exits_until_started_with_replace(
    tmp_path: Path,
) -> None:
    """Each attempt logs the evidence, which a follower also has when the leader is down.

    With ``--replace``, the node catches up and votes again.
    """
    with running_cluster(tmp_path, 3) as cluster:
        leader = cluster.leader()
        victim = next(node for node in cluster.nodes[1:] if node is not leader)
        others = [node for node in cluster.nodes if node is not victim]
        write(leader, b"old")
        with rolled_back(victim, tmp_path):
            cluster.wait_until_healthy()
            witness = next(node for node in others if node is not leader)
            assert post(leader, "/leader", {"id": leader.node_id})[0] == 200
            write(leader, b"new")
            cluster.wait_until_caught_up()  # the victim has acknowledged every entry
            wait_until_known(witness, tmp_path / f"copy of {victim.node_id}")
        leader.kill()
        lines = [fails_to_start(victim)]
        leader.start()
        lines.append(fails_to_start(victim))
        for line in lines:
            assert f"recorded that {victim.node_id} had entry" in line
            assert "was rolled back to an older copy" in line
            assert "--replace --peers " + ",".join(node.address for node in others) in line
        victim._flags = ("--replace",)
        victim.start()
        cluster.wait_until_healthy()
        assert victim.request("GET", "/kv/1")[2] == b"new"
        victim.stop()
        victim._flags = ()
        victim.start()
        cluster.wait_until_healthy()


def test_follower_detects_a_rollback_of_the_leaders_disk(tmp_path: Path) -> None:
    """The leader tells the followers how far each disk is, including its own."""
    with running_cluster(tmp_path, 3) as cluster:
        victim, _, witness = cluster.nodes
        with rolled_back(victim, tmp_path):
            cluster.wait_until_healthy()
            assert post(victim, "/leader", {"id": victim.node_id})[0] == 200
            write(victim, b"new")
            cluster.wait_until_caught_up()
            wait_until_known(witness, tmp_path / f"copy of {victim.node_id}")
        line = fails_to_start(victim)
        assert f"recorded that {victim.node_id} had entry" in line


def wait_until_known(witness: NodeProcess, copy: Path) -> None:
    """Wait until the witness knows that the original of ``copy`` has all applied entries."""
    status = witness.status()
    assert status is not None
    incarnation = examine(copy).identity.incarnation
    eventually(
        "the witness knows the victim's progress",
        lambda: known_index(witness, incarnation) >= status["applied_index"],
    )


def known_index(node: NodeProcess, incarnation: int) -> int:
    """Return the last committed index that a node knows this incarnation to have."""
    # the loop's cached time is stale, so the call would time out
    gevent.get_hub().loop.update_now()
    transport = Transport(LocalMember("nobody", incarnation), "", PeerHandler())
    try:
        return transport.identify(node.address, 5.0).remembered.committed_index
    finally:
        transport.stop(0)
