"""Configurations with a witness, and changes between them."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from anchor.raft import (
    Configuration,
    InvalidConfiguration,
    Member,
    Witness,
    WitnessRecord,
    WitnessState,
)
from tests.support.raft.harness import configuration
from tests.support.raft.witness_harness import TIMEOUT, WitnessCluster, witnessed

SECOND = Witness("w2", "/elsewhere")


@pytest.mark.parametrize(
    ("voters", "outgoing", "members", "is_quorum"),
    [
        ("ab", "", "a", True),
        ("ab", "", "", False),
        ("abc", "", "a", False),
        ("abcd", "", "cd", True),
        ("abcd", "", "c", False),
        ("abc", "ab", "a", False),
        ("abc", "ab", "ac", True),
    ],
)
def test_the_witness_completes_half_of_the_voters(voters, outgoing, members, is_quorum):
    assert witnessed(voters, outgoing=outgoing).is_quorum_with_witness(members) is is_quorum
    assert not configuration(voters, outgoing=outgoing).is_quorum_with_witness(members)


def test_the_encoding_has_the_witness_only_if_there_is_one():
    full = replace(witnessed("ab"), had_witness=True, next_witness="/next")
    assert Configuration.decode(full.encode()) == full
    assert b"witness" not in configuration("ab").encode()


@pytest.mark.parametrize(
    "changes",
    [
        {"witness": 1},
        {"witness": {"id": "w"}},
        {"witness": {"id": 1, "location": ""}},
        {"next_witness": "\ud800"},
        {"protocol_version": 4},
    ],
)
def test_an_invalid_witness_is_rejected(changes):
    content = json.loads(witnessed("ab").encode()) | changes
    with pytest.raises(ValueError, match=r"not a configuration|surrogates"):
        Configuration.decode(json.dumps(content).encode())


@pytest.mark.parametrize("voters", ["a", "abc"])
def test_one_more_or_fewer_voter_needs_a_joint_configuration(voters):
    assert witnessed("ab").next_towards(witnessed(voters)).is_joint


@pytest.mark.parametrize("target", [witnessed("ab", SECOND), witnessed("abc", None)])
def test_the_witness_changes_in_a_step_of_its_own(target):
    with pytest.raises(InvalidConfiguration, match="separate change"):
        witnessed("ab").next_towards(target)


def test_a_new_data_directory_does_not_vote_for_an_outgoing_one():
    before = replace(witnessed("ab"), members={i: Member(i, incarnation=1) for i in "ab"})
    members = {**before.members, "b": Member("b", incarnation=2)}
    with pytest.raises(InvalidConfiguration, match="b must be removed"):
        before.next_towards(replace(witnessed("a", learners="b"), members=members))


def test_a_replaced_witness_starts_afresh():
    cluster = WitnessCluster()
    cluster.degrade()
    cluster.refused.add("n1")
    cluster.restart("n2")
    cluster.run(TIMEOUT)
    cluster.change(witnessed(["n1", "n2"], None))
    raft = cluster["n1"].raft
    assert raft.configuration.had_witness
    cluster.data = WitnessRecord(SECOND.id, "cluster").encode()
    cluster.change(witnessed(["n1", "n2"], SECOND))
    cluster.crash("n2")
    cluster.run(TIMEOUT)
    assert not cluster.can_commit("n1")
    cluster.refused.clear()
    cluster.run_until(lambda: cluster.can_commit("n1"))


def test_a_truncated_removal_does_not_restore_trust_in_a_rolled_back_record():
    cluster = WitnessCluster()
    first = cluster["n1"]
    first.raft.witness.remember(cluster.record, is_rolled_back=True)
    cluster.isolate("n1")
    first.propose_configuration(witnessed(["n1", "n2"], None))
    cluster.run_until(lambda: cluster.can_commit("n2"))
    cluster.heal()
    cluster.run(TIMEOUT)
    assert first.raft.configuration.witness is not None
    assert first.raft.witness.state is WitnessState.ROLLED_BACK


def test_a_degraded_pair_grows_without_the_witness():
    cluster = WitnessCluster()
    cluster.degrade()
    cluster.refused.add("n1")
    cluster.add("n3").auto_persist = False
    cluster.change(witnessed(["n1", "n2", "n3"]))
    assert cluster["n1"].raft.configuration.is_joint
    cluster["n3"].auto_persist = True
    cluster["n3"].persist()
    cluster.run(TIMEOUT)
    assert cluster["n1"].raft.committed_configuration.voters == {"n1", "n2", "n3"}
    assert not cluster["n1"].raft.configuration.witness_votes


def test_a_removed_stale_member_gets_no_vote_after_the_holders_are_cleared():
    cluster = WitnessCluster()
    cluster.degrade()
    cluster.change(witnessed(["n1"]))
    cluster.add("n3")
    cluster.change(witnessed(["n1", "n3"]))
    cluster.run_until(lambda: not cluster.record.holders)
    cluster.crash("n1", "n3")
    cluster.restart("n2")
    assert cluster.stays_without_leader()


def test_holders_do_not_count_once_one_of_them_is_removed():
    cluster = WitnessCluster(4)
    cluster.degrade("n3", "n4")
    cluster.change(witnessed(["n1", "n3"]))
    assert cluster["n1"].raft.committed_configuration.voters == {"n1", "n3"}
    assert cluster.record.holder_ids == ("n1",)
