"""Faults in membership changes, quorums and bootstrap."""

from __future__ import annotations

from tests.mutants import plans
from tests.mutants.mutant import Mutant, Simulated, Tested

MEMBERSHIP = (
    Mutant(
        "one-majority",
        "a joint configuration needs only the new majority (§6)",
        "raft/configuration.py",
        "if self.voters_outgoing:\n            return (self.voters, self.voters_outgoing)",
        "if not self.voters:\n            return (self.voters, self.voters_outgoing)",
        Simulated(plans.MEMBERSHIP_CHANGES, "a leader lacks a committed entry"),
    ),
    Mutant(
        "no-joint-phase",
        "several voters change at once without a joint configuration (§6)",
        "raft/configuration.py",
        "if len(self.voters ^ target.voters) <= 1 and self.witness is None:",
        "if self.voters:",
        Simulated(plans.MEMBERSHIP_CHANGES, "a leader lacks a committed entry"),
    ),
    Mutant(
        "joint-phase-never-ends",
        "the leader does not append C_new after C_old,new commits (thesis §4.3)",
        "raft/leader.py",
        "if configuration.voters_outgoing:\n            # Thesis §4.3",
        "if not configuration.voters:\n            # Thesis §4.3",
        Simulated(plans.MEMBERSHIP_CHANGES, "no convergence after healing"),
    ),
    Mutant(
        "learners-count",
        "learners' acknowledgements count towards the quorum (thesis §4.2.1)",
        "raft/configuration.py",
        "return (self.voters,)",
        "return (self.voters | self.learners,)",
        Simulated(plans.MEMBERSHIP_CHANGES, "committed without a quorum"),
    ),
    Mutant(
        "stale-learner-promoted",
        "a learner is promoted before it has caught up (thesis §4.2.1)",
        "node/membership/promotion.py",
        "for learner in marked if is_ready_to_vote(raft, learner)]",
        "for learner in marked]",
        Simulated(plans.JOINING, "lagging learner promoted"),
    ),
    Mutant(
        "change-before-first-commit",
        "a new leader changes the membership before committing in its term (Ongaro 2015; "
        "pitfall 1)",
        "raft/leader.py",
        "if not self.has_committed_in_term:\n            # Otherwise",
        "if self.first_index < 0:\n            # Otherwise",
        Tested(
            "tests/simulation/scenarios/test_membership.py"
            "::test_new_leader_changes_no_members_before_committing_in_its_term",
            "DID NOT RAISE",
        ),
    ),
    Mutant(
        "two-changes-at-once",
        "a membership change starts before the previous one is committed (§6)",
        "raft/leader.py",
        "if core.configuration_index > self._log.commit_index or core.configuration.is_joint:",
        "if core.configuration.is_joint:",
        Simulated(plans.MEMBERSHIP_CHANGES, "two changes at once"),
    ),
    Mutant(
        "removed-member-counts",
        "the leader does not activate a configuration when it appends it (§6)",
        "raft/leader.py",
        "self._core.activate_configuration(proposed.last_index, configuration)",
        "pass",
        Simulated(plans.MEMBERSHIP_CHANGES, "not the newest configuration"),
    ),
    Mutant(
        "pending-change-counts-as-committed",
        "an uncommitted configuration is treated as committed (pitfall 10)",
        "raft/configuration.py",
        "return self._by_index[0][1]",
        "return self._by_index[-1][1]",
        Tested(
            "tests/raft/test_pitfalls.py::test_pitfall_10_a_snapshot_has_the_committed_configuration"
        ),
    ),
    Mutant(
        "no-roll-back",
        "a configuration stays active after its entry is truncated (§6; pitfall 9)",
        "raft/raft.py",
        "self._configurations.truncate(index)",
        "pass",
        Simulated(plans.MEMBERSHIP_CHANGES, "not the newest configuration"),
    ),
    Mutant(
        "snapshot-configuration-wins",
        "after a restart the snapshot's configuration overrides newer ones (pitfall 10)",
        "raft/raft.py",
        "if entry.index > base_index:",
        "if not base_index:",
        Tested(
            "tests/raft/test_pitfalls.py"
            "::test_pitfall_10_a_configuration_after_the_snapshot_takes_precedence",
            "not the newest configuration",
        ),
    ),
    Mutant(
        "removed-leader-stays",
        "a leader that is no longer a voter does not step down (thesis §4.2.2)",
        "raft/leader.py",
        "core.step_down()  # thesis §4.2.2",
        "pass  # thesis §4.2.2",
        Simulated(plans.MEMBERSHIP_CHANGES, "no convergence after healing"),
    ),
    Mutant(
        "removed-member-campaigns",
        "a removed member keeps requesting votes (thesis §4.2.3; pitfall 7)",
        "raft/elections.py",
        "if core.has_vote_in(core.configuration):\n            return True\n",
        "if core.term:\n            return True\n",
        Tested(
            "tests/simulation/scenarios/test_membership.py"
            "::test_leader_that_removes_itself_leads_until_the_change_commits"
        ),
    ),
    Mutant(
        "replacement-inherits-vote",
        "a member on a new disk campaigns with the vote of its lost predecessor",
        "raft/raft.py",
        "return self.is_member_of(configuration) and configuration.has_vote(self.id)",
        "return configuration.has_vote(self.id)",
        Tested(
            "tests/simulation/scenarios/test_regressions.py"
            "::test_replacement_does_not_vote_as_its_previous_incarnation",
            "a leader lacks a committed entry",
        ),
    ),
    Mutant(
        "second-cluster-bootstrapped",
        "a first node that lost its disk bootstraps a second cluster although peers contact it",
        "node/membership/single_node.py",
        "if claim is None:\n        return Step.BOOTSTRAP",
        "if claim is None or has_listened:\n        return Step.BOOTSTRAP",
        Tested(
            "tests/simulation/scenarios/test_membership.py"
            "::test_bootstrap_node_with_an_empty_disk_does_not_bootstrap_again",
            "a stale read",
        ),
    ),
    Mutant(
        "second-cluster-serves",
        "a cluster bootstrapped by mistake keeps accepting writes, which will be lost",
        "node/membership/single_node.py",
        "return self._clock() - claim.received_at < self._claim_ttl_seconds",
        "return self._clock() < claim.received_at",
        Tested(
            "tests/node/membership/test_single_node.py::test_single_node_cluster_stops_serving_while_another_cluster_claims_it"
        ),
    ),
    Mutant(
        "wiped-member-accepted",
        "a member that lost its disk is accepted under its old ID",
        "transport/peer_auth.py",
        "return known is not None and known.incarnation in {0, incarnation}",
        "return known is not None and incarnation >= 0",
        Tested(
            "tests/transport/test_peer_auth.py::test_header_with_one_wrong_field_is_rejected",
            "DID NOT RAISE",
        ),
    ),
    Mutant(
        "lost-disk-replaced-early",
        "a lost disk is replaced while another member lacks entries that it helped to commit",
        "node/membership/auto_replace.py",
        "return max(raft.commit_bound, 0 if progress is None else progress.match_index)",
        "return 0",
        Tested(
            "tests/node/membership/test_auto_replace.py"
            "::test_replacement_waits_until_the_others_have_all_committed_entries"
        ),
    ),
    Mutant(
        "bootstrap-with-one-voter",
        "the bootstrapping node is the only voter, so it acknowledges writes that no other "
        "node has",
        "node/membership/bootstrap_expect.py",
        "Configuration(members, frozenset(members), protocol_version=protocol)",
        "Configuration({deps.local_member.id: deps.local_member}, frozenset({deps.local_"
        "member.id}))",
        Tested(
            "tests/node/membership/test_expect.py::test_one_name_for_all_nodes_bootstraps_with_all_as_voters"
        ),
    ),
    Mutant(
        "restored-node-writes-alone",
        "a restored node acknowledges writes before the expected members vote",
        "node/membership/bootstrap_state.py",
        "is_growing = self._directory.identity.restored or (",
        "is_growing = (",
        Tested(
            "tests/node/membership/test_initial_voters.py"
            "::test_a_restored_node_rejects_writes_until_all_expected_members_vote"
        ),
    ),
    Mutant(
        "proposal-below-the-base",
        "the leader appends batches that the members of an old cluster cannot decode",
        "replica/replica.py",
        "if self.raft.configuration.protocol_version < BASE_PROTOCOL:",
        "if False:",
        Tested(
            "tests/node/membership/test_protocol_version.py"
            "::test_nothing_is_proposed_or_forwarded_below_the_base"
        ),
    ),
    Mutant(
        "forwarding-below-the-base",
        "a follower sends batches to a leader that cannot decode them",
        "replica/replica.py",
        " or not self.raft.cluster_supports(BASE_PROTOCOL)",
        "",
        Tested(
            "tests/node/membership/test_protocol_version.py"
            "::test_nothing_is_proposed_or_forwarded_below_the_base"
        ),
    ),
    Mutant(
        "base-needs-all-members",
        "a dead member keeps an upgraded cluster from accepting writes",
        "node/membership/protocol_version.py",
        "if configuration.protocol_version < BASE_PROTOCOL:",
        "if False:",
        Tested(
            "tests/node/membership/test_protocol_version.py"
            "::test_a_pinned_or_dead_member_does_not_keep_the_cluster_below_the_base"
        ),
    ),
)
