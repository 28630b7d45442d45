"""Removing a pending witness that only a follower knows of, from its ``--witness``."""

import pytest

from tests.support.cli.processes import run
from tests.support.node.witness_pair import Pair
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture
def cluster(tmp_path):
    """Three running nodes without ``--witness``, so that a follower can stop."""
    cluster = Pair(tmp_path, count=3, has_witness_flag=False)
    try:
        cluster.start()
        yield cluster
    finally:
        print(cluster.logs())
        cluster.kill_all()


def remove_witness(node):
    result = run("witness", "remove", "--endpoints", f"{node.host}:{node.http_port}")
    assert result.stdout == b"OK\n", result.stderr


def start_with_pending_witness(cluster, follower):
    follower.kill()
    follower.start(f"--witness={cluster.location}")
    eventually("adding the witness has failed", lambda: follower.witness().get("error"))
    assert follower.witness()["state"] == "pending"
    assert cluster.leader() is not follower


def assert_witness_stays_removed(cluster, follower):
    def is_ignored():
        return "was removed; correct the option" in follower.call("GET", "/events")[1]

    follower.wait_until_ready()
    eventually("--witness is ignored or applied", lambda: is_ignored() or is_added(cluster))
    assert [node.witness() for node in cluster.nodes] == [{}] * 3
    assert cluster.stored_record() is None


def is_added(cluster):
    return any(node.witness().get("id") for node in cluster.nodes)


@pytest.mark.parametrize("receiver", ["leader", "flagged", "other"])
def test_removal_through_any_node_cancels_the_pending_witness(cluster, receiver):
    nodes = dict(zip(("leader", "flagged", "other"), cluster.leader_first(), strict=True))
    with cluster.witness_outage():
        start_with_pending_witness(cluster, nodes["flagged"])
        remove_witness(nodes[receiver])
    assert_witness_stays_removed(cluster, nodes["flagged"])


def test_removal_cancels_the_pending_witness_of_a_stopped_node(cluster):
    leader, flagged, _ = cluster.leader_first()
    with cluster.witness_outage():
        start_with_pending_witness(cluster, flagged)
        flagged.kill()
        remove_witness(leader)
    flagged.start(f"--witness={cluster.location}")
    assert_witness_stays_removed(cluster, flagged)

    assert leader.call("PUT", "/witness", {"location": str(cluster.location)})[0] == 200
    assert is_added(cluster)
