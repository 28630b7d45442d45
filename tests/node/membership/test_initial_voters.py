"""A restored node that expects N members accepts no write until all of them vote."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from anchor.node.dependencies import JoinOptions
from anchor.node.membership.bootstrap_state import BootstrapState
from anchor.raft import Member, NotReady, Raft
from anchor.storage import DataDirectory
from tests.support.raft.harness import Cluster


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[DataDirectory]:
    """Yield a data directory that is marked as restored."""
    with closing(DataDirectory.open(tmp_path / "n1", "n1")) as opened:
        opened.identity = replace(opened.identity, restored=True)
        yield opened


def bootstrap_of(raft: Raft, directory: DataDirectory, expect: int = 3) -> BootstrapState:
    """Return the bootstrap state of a node that was just started."""
    joining = JoinOptions(bootstrap_expect=expect)
    deps: Any = SimpleNamespace(raft=raft, directory=directory, join_options=joining)
    joiner: Any = SimpleNamespace(reason="")
    bootstrap = BootstrapState(deps, joiner)
    bootstrap.configuration_changed()
    return bootstrap


def single_leader() -> tuple[Cluster, Raft]:
    """Return a cluster of one voter, and that voter's core."""
    cluster = Cluster(1)
    raft = cluster["n1"].raft
    cluster.run_until(lambda: raft.commit_index > 1)
    return cluster, raft


def add_learner(cluster: Cluster, member_id: str) -> None:
    """Add a learner that is marked for promotion, and let it catch up."""
    raft = cluster["n1"].raft
    cluster.add(member_id)
    before = raft.configuration
    members = {**before.members, member_id: Member(member_id, promote=True)}
    raft.propose_configuration(
        replace(before, members=members, learners=before.learners | {member_id})
    )
    cluster.run_until(lambda: raft.progress[member_id].match_index == raft.last_log_index)


def test_a_restored_node_rejects_writes_until_all_expected_members_vote(
    directory: DataDirectory,
) -> None:
    """Both learners are promoted in one change, and writes wait for the end of its joint phase."""
    cluster, raft = single_leader()
    bootstrap = bootstrap_of(raft, directory)
    assert "once 3 members vote; 1 of them" in bootstrap.reason
    add_learner(cluster, "n2")
    assert not bootstrap.promote()
    add_learner(cluster, "n3")
    assert bootstrap.promote()
    bootstrap.configuration_changed()
    assert raft.configuration.voters == {"n1", "n2", "n3"}
    assert raft.configuration.voters_outgoing == {"n1"}
    with pytest.raises(NotReady):
        raft.propose([b"write"])

    cluster.run_until(lambda: not raft.configuration.is_joint)
    bootstrap.configuration_changed()
    assert not bootstrap.reason
    assert not directory.identity.restored
    assert raft.propose([b"write"]).last_index > raft.configuration_index


def test_a_restored_node_without_bootstrap_expect_serves_alone(directory: DataDirectory) -> None:
    """It also promotes a learner as soon as that has caught up."""
    cluster, raft = single_leader()
    bootstrap = bootstrap_of(raft, directory, expect=0)
    assert not bootstrap.reason
    assert not raft.rejects_proposals
    add_learner(cluster, "n2")
    assert bootstrap.promote()


def test_a_cluster_that_was_shrunk_to_one_voter_does_not_wait(directory: DataDirectory) -> None:
    """Its node still has ``--bootstrap-expect 3``."""
    directory.finish_restore()
    _, raft = single_leader()
    assert not bootstrap_of(raft, directory).reason
    assert not raft.rejects_proposals
