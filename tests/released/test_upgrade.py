"""A cluster goes over from a released version to this one while clients use it, and back."""

from __future__ import annotations

import json
from functools import partial
from typing import TYPE_CHECKING, Self

from anchor.settings import NEWEST_PROTOCOL
from tests.cluster.counters import COUNTERS, Run, counters_on
from tests.cluster.counting import Counting
from tests.cluster.load import Writers
from tests.cluster.membership import missing_anywhere
from tests.cluster.processes import Cluster, NodeProcess, eventually, running_cluster
from tests.released.conftest import only_oldest
from tests.security.folders import made_in

if TYPE_CHECKING:
    from pathlib import Path

    from tests.released.versions import Released

COUNTING, WRITING = 3, 2  # clients
PAUSE_SECONDS = 0.02
DONE_MEANWHILE = 10  # increments of each client between two restarts
FLAGS = ("--snapshot-entries", "50")


def test_a_cluster_goes_over_node_by_node_and_back_under_load(
    tmp_path: Path, released: Released, sources: Path
) -> None:
    """Two nodes go over and come back; then all go over. No write is lost, each counter is exact.

    While one of them stays at the old protocol, there is a way back for all.

    As long as a member is old the cluster speaks as it did, and nobody writes what that one cannot
    read. A node of each version loses its disk when all others are of the other one: it gets their
    snapshot.
    """
    old, new = sources, None
    with running_cluster(tmp_path, 3, *FLAGS, sources=old) as cluster:
        one, two, three = cluster.nodes
        let_the_log_begin_later(cluster)
        with Clients(cluster, tmp_path) as clients:
            for node, version, action in (
                (two, new, replace), (one, new, restart),
                (three, old, replace),
                (two, old, restart), (one, old, restart),
                (one, new, restart), (two, new, restart),
                (three, new, partial(hold, released)), (two, old, restart), (two, new, restart),
            ):  # fmt: skip
                action(node, version)
                cluster.wait_until_whole()
                assert speaks(cluster) == {released.protocol}
                clients.go_on()
            restart(three, new)
            cluster.wait_until_whole()
            eventually("they speak all they can", lambda: speaks(cluster) == {NEWEST_PROTOCOL})
            clients.go_on()
        assert clients.wrong() == []


@only_oldest  # later releases support TLS
def test_members_of_two_versions_pass_orders_on(tmp_path: Path, sources: Path) -> None:
    """Who does not lead asks the leader, of whichever version, to hand over.

    Where the new one encrypts, both speak if it is permissive, and else both say what is wrong.
    """
    folder = made_in(tmp_path / "s", "node1")
    secure = f"--secure={folder / 'node1'}"
    with running_cluster(tmp_path, 2, sources=sources) as cluster:
        new, old = cluster.nodes
        new._flags = (secure, "--secure-mode=permissive")
        restart(new, None)
        cluster.wait_until_whole()
        for _ in cluster.nodes:
            leader = cluster.leader()
            (other,) = (node for node in cluster.nodes if node is not leader)
            asked = json.dumps({"id": other.node_id}).encode()
            assert other.request("POST", "/leader", asked)[0] == 200
            assert cluster.leader() is other
        new._flags = (secure,)
        restart(new, None)
        for node, said in (old, "start this node with --secure"), (new, "it does not encrypt"):
            eventually("it says so", lambda: said in node.log_path.read_text())  # noqa: B023


def let_the_log_begin_later(cluster: Cluster) -> None:
    """Have more of it than nodes keep in memory, and its beginning dropped from the disks."""
    for _ in range(17):
        assert cluster.nodes[0].request("PUT", "/kv/large", bytes(1 << 20))[0] == 200

    def is_dropped() -> bool:
        assert cluster.nodes[0].request("PUT", "/kv/small", b"x")[0] == 200
        return all(status_of(node)["first_log_index"] > 1 for node in cluster.nodes)

    eventually("the log begins later", is_dropped)


def restart(node: NodeProcess, sources: Path | None) -> None:
    """Stop a node, and start it as another version."""
    node.stop()
    node.sources = sources
    node.start()


def hold(released: Released, node: NodeProcess, sources: Path | None) -> None:
    """Start a node as a version that stays at the protocol of the released one."""
    node._flags = (*FLAGS, f"--stay-at-protocol={released.protocol}")
    restart(node, sources)
    node._flags = FLAGS


def replace(node: NodeProcess, sources: Path | None) -> None:
    """Let a node lose its disk, and start it as this version in its own place."""
    node.lose_disk()
    node.sources = sources
    node._flags = (*FLAGS, "--replace")
    node.start()
    node._flags = FLAGS
    eventually("it has got a snapshot", lambda: "has the state as of" in node.log_path.read_text())


def speaks(cluster: Cluster) -> set[int]:
    """What protocol the cluster speaks, in the eyes of each node."""
    return {status_of(node)["protocol_version"] for node in cluster.nodes}


def status_of(node: NodeProcess) -> dict[str, int]:
    """What a node that is up says of itself."""
    return eventually(f"{node.node_id} answers", node.status)


class Clients:
    """Some that count in sessions, and some that write keys of their own."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self._cluster = cluster
        for name in COUNTERS:
            assert cluster.nodes[0].request("PUT", f"/kv/{name}", b"0")[0] == 200
        self._writers = Writers(cluster, WRITING, "w", pause_seconds=PAUSE_SECONDS)
        self._counting = [
            Counting(
                cluster.nodes, number, 1, COUNTERS, directory,
                in_session=True, pause_seconds=PAUSE_SECONDS,
            )
            for number in range(COUNTING)
        ]  # fmt: skip

    def __enter__(self) -> Self:
        self._writers.__enter__()
        for client in self._counting:
            client.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._writers.__exit__()
        for client in self._counting:
            client.end()
        for client in self._counting:
            client.join(30)

    def go_on(self) -> None:
        """Wait until each has counted some more."""
        wanted = [len(client.tally.done) + DONE_MEANWHILE for client in self._counting]
        eventually(
            "all clients count",
            lambda: all(
                len(client.tally.done) >= count
                for client, count in zip(self._counting, wanted, strict=True)
            ),
        )

    def wrong(self) -> list[str]:
        """Settle what is open, and give all that is not as clients were told."""
        for client in self._counting:
            client.settle()
        self._cluster.wait_until_caught_up()  # what was settled too: each node is asked for its own
        nodes = self._cluster.nodes
        found = {node.node_id: counters_on(self._cluster, at) for at, node in enumerate(nodes)}
        counted = Run(0, [client.tally for client in self._counting], found, 0, 0, {})
        lost = missing_anywhere(nodes, self._writers.acknowledged)
        return counted.wrong + [f"{key} is missing" for key in lost]
