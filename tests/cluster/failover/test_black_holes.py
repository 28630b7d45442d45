"""Real nodes on links that drop large packets and deliver small ones, as with a wrong MTU."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.cluster.network import Network, unavailable_reason
from tests.support.cluster.processes import Cluster, NodeProcess
from tests.support.cluster.shims import compile_shim
from tests.support.node.witness_pair import SHORT_TIMEOUTS, running_fragile_pair
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

LARGE = os.urandom(4000)
WARNING = "but large ones do not"


@pytest.fixture(scope="module", autouse=True)
def _packet_filter() -> None:
    if reason := unavailable_reason():
        pytest.skip(reason)


@pytest.fixture(scope="module")
def network() -> Iterator[Network]:
    with Network() as created:
        yield created


@pytest.fixture(scope="module")
def three(tmp_path_factory: pytest.TempPathFactory, network: Network) -> Iterator[Cluster]:
    with running(tmp_path_factory.mktemp("three"), network, 3) as cluster:
        yield cluster


@contextmanager
def running(directory: Path, network: Network, count: int) -> Iterator[Cluster]:
    compile_shim("own_address", directory)
    hosts = [network.address(number + 1) for number in range(count)]
    with Cluster(directory, count, *SHORT_TIMEOUTS, hosts=hosts) as cluster:
        for node in cluster.nodes:
            node.start(LD_PRELOAD=str(directory / "own_address.so"), OWN_ADDRESS=node.host)
        cluster.wait_until_healthy()
        yield cluster


def put(node: NodeProcess, value: bytes = LARGE) -> bool:
    return node.request("PUT", "/kv/key", value)[0] == 200


def is_ready(node: NodeProcess) -> bool:
    return node.request("GET", "/readyz")[0] == 200


def blames_the_mtu(node: NodeProcess) -> bool:
    status, _, body = node.request("GET", "/readyz")
    return status == 503 and b"check the MTU" in body


def recovered(cluster: Cluster) -> list[NodeProcess]:
    """Wait until every node is ready and commits large values. Return them, the leader first."""
    eventually("all nodes work", lambda: all(put(n) and is_ready(n) for n in cluster.nodes))
    leader = cluster.leader()
    return sorted(cluster.nodes, key=lambda node: node is not leader)


def test_leader_whose_entries_are_dropped_makes_way(three: Cluster, network: Network) -> None:
    broken, *others = recovered(three)
    with network.black_hole((broken.host, other.host) for other in others):
        eventually("it is not ready", lambda: not put(broken) and blames_the_mtu(broken))
        for other in others:
            eventually("the others commit", lambda: put(other) and is_ready(other))  # noqa: B023
        eventually("it is still not ready", lambda: blames_the_mtu(broken))
        body = f'{{"id": "{broken.node_id}"}}'.encode()
        eventually(
            "it declines the leadership",
            lambda: b"did not take over" in others[0].request("POST", "/leader", body)[2],
        )
    recovered(three)


def test_leader_makes_way_if_large_writes_never_reach_it(three: Cluster, network: Network) -> None:
    broken, *others = recovered(three)
    links = [(broken.host, other.host) for other in others]
    with network.black_hole([*links, *((b, a) for a, b in links)]):
        eventually("a follower's write commits", lambda: put(others[0]))
        assert three.leader() is not broken
        eventually("the old leader is not ready", lambda: not is_ready(broken))
    recovered(three)


def test_follower_behind_a_black_hole_is_not_ready(three: Cluster, network: Network) -> None:
    leader, broken, _ = recovered(three)
    logged = len(leader.log_path.read_text())
    with network.black_hole([(leader.host, broken.host)]):
        eventually("the leader commits", lambda: put(leader))
        eventually("the leader warns", lambda: WARNING in leader.log_path.read_text()[logged:])
        eventually("the follower is not ready", lambda: not is_ready(broken))
        eventually("the leader is ready", lambda: is_ready(leader))
        assert "stepping down, because large" not in leader.log_path.read_text()[logged:]
    recovered(three)


def test_leader_with_a_witness_commits_alone(tmp_path: Path) -> None:
    with running_fragile_pair(tmp_path, *SHORT_TIMEOUTS) as pair:
        leader, follower = recovered(pair)
        with pair._network.black_hole([(leader.host, follower.host)]):
            eventually("the leader commits", lambda: put(leader))
            eventually("the leader warns", lambda: WARNING in leader.log_path.read_text())
            eventually("the follower is not ready", lambda: not is_ready(follower))
            eventually("the leader is ready", lambda: put(leader) and is_ready(leader))
        recovered(pair)


def test_leader_that_cannot_use_its_witness_either_makes_way(tmp_path: Path) -> None:
    with running_fragile_pair(tmp_path, *SHORT_TIMEOUTS) as pair:
        broken, other = recovered(pair)
        pair.restore_redundancy()
        with pair._network.black_hole([(broken.host, other.host)]):
            with pair.witness_outage():
                eventually("it is not ready", lambda: not put(broken) and blames_the_mtu(broken))
            eventually("the other node commits", lambda: put(other))
