"""A data directory is rolled back on a node that runs a release without rollback detection."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.cluster.members.support import fails_to_start, post, rolled_back, write
from tests.cluster.processes import Cluster, NodeProcess, running_cluster
from tests.released.running import only_oldest, restart
from tests.support.waiting import eventually

pytestmark = only_oldest


@contextmanager
def partly_upgraded(
    directory: Path, sources: Path
) -> Iterator[tuple[Cluster, NodeProcess, NodeProcess]]:
    """Yield a partly upgraded cluster, its leader and a follower.

    The last member keeps running the release, so that the others can still be downgraded.
    """
    with running_cluster(directory, 3, sources=sources) as cluster:
        leader, follower, _ = cluster.nodes
        for node in (leader, follower):
            restart(node, None)
            cluster.wait_until_healthy()
        if cluster.leader() is not leader:
            assert post(leader, "/leader", {"id": leader.node_id})[0] == 200
        yield cluster, leader, follower


def test_the_leader_reports_a_member_that_lost_entries_and_replicates_them_again(
    tmp_path: Path, sources: Path
) -> None:
    with partly_upgraded(tmp_path, sources) as (cluster, leader, victim):
        victim.sources = sources
        with rolled_back(victim, tmp_path):
            cluster.wait_until_healthy()
            write(leader, b"new")
            cluster.wait_until_caught_up()
        victim.start()
        eventually(
            "the leader logs the loss",
            lambda: f"{victim.node_id} has lost entry" in leader.log_path.read_text(),
        )
        cluster.wait_until_caught_up()


def test_a_rolled_back_directory_cannot_rejoin_by_downgrading(
    tmp_path: Path, sources: Path
) -> None:
    """The release opens the directory, but the other members reject the node."""
    with partly_upgraded(tmp_path, sources) as (cluster, leader, victim):
        with rolled_back(victim, tmp_path):
            cluster.wait_until_healthy()
            write(leader, b"new")
            cluster.wait_until_caught_up()
        assert "was rolled back to an older copy" in fails_to_start(victim)
        victim.sources = sources
        victim.start()
        eventually(
            "the release is rejected", lambda: "takes part no more" in victim.log_path.read_text()
        )
        victim.kill()
        victim.sources, victim._flags = None, ("--replace",)
        victim.start()
        cluster.wait_until_healthy()
        cluster.wait_until_caught_up()
