"""Known pitfalls in Raft implementations, numbered by the section comments below.

Pitfalls 11 and 12 (reads and leases) are in ``test_pitfalls_reads.py``.
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from anchor.raft import (
    AppendEntries,
    AppendEntriesResponse,
    InstallSnapshot,
    InvalidMessage,
    RequestVote,
    RequestVoteResponse,
    Role,
    SnapshotMetadata,
)
from tests.support.raft.harness import Cluster, configuration
from tests.support.raft.messages import (
    acknowledgement,
    append_entries,
    append_response_to,
    request_vote,
    sent,
    timeout_now,
    vote,
    vote_response_to,
)
from tests.support.raft.network import between
from tests.support.raft.server import OPTIONS, AppliedState


def stable_cluster(voters: int = 3, *, learners: tuple[str, ...] = ()) -> Cluster:
    """Return an idle, caught-up cluster with n1 as the leader."""
    cluster = Cluster(voters, learners=learners)
    cluster.elect("n1")
    cluster.run(2 * cluster.options.heartbeat_ticks)
    return cluster


# 1. A membership change before the new leader has committed an entry of its own term -------------


def test_pitfall_1_no_change_before_the_first_commit_of_the_term() -> None:
    """Ongaro, raft-dev 2015: such a change can undo a committed one, so it raises NotReady."""
    cluster = Cluster(3, learners=["n4"])
    cluster.network.hold(between("n1", kind=AppendEntries))
    leader = cluster.elect("n1")
    target = configuration(["n1", "n2", "n3", "n4"])
    assert cluster.rejection_of(lambda: leader.propose_configuration(target)) == "NotReady"
    assert leader.raft.configuration == cluster.initial
    cluster.network.release()
    cluster.run(3)
    leader.propose_configuration(target)


# 2. Committing an old term's entries by counting: test_paper_figures.py plays Figure 8 -----------


def test_pitfall_2_a_majority_of_old_entries_commits_nothing() -> None:
    """§5.4.2: acknowledgements of all members for an old entry leave the commit index alone."""
    cluster = Cluster(3, logs={f"n{i}": (1, 2, 2) for i in (1, 2, 3)})
    cluster.network.hold(lambda m: isinstance(m, AppendEntries) and bool(m.entries))
    leader = cluster.elect("n1")
    epochs = {m.recipient: m.epoch for m in cluster.network.held if isinstance(m, AppendEntries)}
    for follower in ("n2", "n3"):
        leader.step(acknowledgement(3, 3, sender=follower, epoch=epochs[follower]))
    assert leader.raft.progress["n2"].match_index == 3
    assert leader.raft.commit_index <= 1


# 3. Responding before the vote or term is durable ------------------------------------------------


@pytest.mark.parametrize("eager", [True, False])
def test_pitfall_3_a_vote_is_sent_only_once_it_is_durable(*, eager: bool) -> None:
    """Figure 2: the grant waits for the disk; a crash before leaves the vote free."""
    cluster = Cluster(3, eager=eager)
    n1 = cluster["n1"]
    n1.tick(cluster.options.election_timeout_ticks)
    n1.auto_persist = False
    n1.step(request_vote(5, (1, 1), sender="n2"))
    assert sent(cluster, RequestVoteResponse) == []
    n1.crash()
    n1.start()
    assert (n1.raft.term, n1.raft.voted_for) == (1, None)


def test_pitfall_3_a_response_waits_for_an_earlier_pending_write() -> None:
    """Duty 3: a repeated grant depends on the unfinished write, so it waits too."""
    cluster = Cluster(3)
    n1 = cluster["n1"]
    n1.tick(cluster.options.election_timeout_ticks)
    n1.auto_persist = False
    n1.step(request_vote(5, (1, 1), sender="n2"))
    n1.step(request_vote(5, (1, 1), sender="n2"))
    assert sent(cluster, RequestVoteResponse) == []
    n1.persist()
    assert {m.vote_granted for m in sent(cluster, RequestVoteResponse)} == {True}


def test_pitfall_3_a_candidate_requests_votes_only_once_its_term_is_durable() -> None:
    """Figure 2: otherwise it could crash and lead the same term again with another log."""
    cluster = Cluster(5)
    n1 = cluster["n1"]
    n1.auto_persist = False
    while n1.raft.role is Role.FOLLOWER:
        n1.tick()
    for other in ("n2", "n3", "n4"):
        n1.step(vote(2, sender=other, pre=True))
    assert n1.raft.role is Role.CANDIDATE
    assert not [m for m in sent(cluster, RequestVote) if not m.pre_vote]
    n1.persist()
    assert {m.recipient for m in sent(cluster, RequestVote)} == {"n2", "n3", "n4", "n5"}
    n1.step(vote(2, sender="n2"))
    n1.step(vote(2, sender="n3"))
    assert n1.is_leader


def test_pitfall_3_a_new_leaders_term_is_durable_before_it_is_acknowledged() -> None:
    """Figure 2: an acknowledgement guarantees that older terms are rejected from then on."""
    cluster = Cluster(3)
    n1 = cluster["n1"]
    n1.auto_persist = False
    n1.step(append_entries(7, (1, 1)))
    assert sent(cluster, AppendEntriesResponse) == []
    n1.persist()
    assert n1.disk.durable.hard_state.term == 7
    assert sent(cluster, AppendEntriesResponse)[0].success


# 4. An acknowledgement before the local fsync, on a single node too ------------------------------


@pytest.mark.parametrize("eager", [True, False])
def test_pitfall_4_a_follower_acknowledges_only_durable_entries(*, eager: bool) -> None:
    """§5.3: entries written but not synced are not acknowledged."""
    cluster = Cluster(3, eager=eager)
    n1 = cluster["n1"]
    append_response_to(n1, append_entries(2, (1, 1)))
    n1.auto_persist = False
    n1.step(append_entries(2, (1, 1), [2, 2]))
    n1.step(append_entries(2, (3, 2), [2]))
    assert sent(cluster, AppendEntriesResponse) == []
    n1.persist(1)
    assert [m.match_index for m in sent(cluster, AppendEntriesResponse)] == [3]
    n1.persist(1)
    assert [m.match_index for m in sent(cluster, AppendEntriesResponse)] == [4]


def test_pitfall_4_a_heartbeat_response_does_not_acknowledge_pending_writes() -> None:
    """§5.3: every success response guarantees that its match_index is durable."""
    cluster = Cluster(3)
    n1 = cluster["n1"]
    append_response_to(n1, append_entries(2, (1, 1)))
    n1.auto_persist = False
    n1.step(append_entries(2, (1, 1), [2, 2]))
    n1.step(append_entries(2, (3, 2), read_round=4))
    durable = n1.disk.durable.last_index
    assert all(m.match_index <= durable for m in sent(cluster, AppendEntriesResponse))


def test_pitfall_4_the_leader_counts_itself_only_after_its_fsync() -> None:
    """Thesis §10.2.1: it sends before its own write is durable, but does not count itself."""
    cluster = stable_cluster(3)
    leader = cluster["n1"]
    leader.auto_persist = False
    cluster.crash("n3")
    leader.propose(b"x")
    cluster.deliver()
    assert cluster["n2"].raft.last_log_index == 3  # it was sent before the leader's fsync
    assert leader.raft.commit_index == 2
    leader.persist()
    assert leader.raft.commit_index == 3


def test_pitfall_4_two_followers_are_a_majority_without_the_leaders_disk() -> None:
    """Thesis §10.2.1: the leader may even commit an entry before its own disk has it."""
    cluster = stable_cluster(3)
    leader = cluster["n1"]
    leader.auto_persist = False
    leader.propose(b"x")
    cluster.deliver()
    assert leader.raft.commit_index == 3
    leader.persist()
    assert leader.commands == [b"x"]


def test_pitfall_4_a_single_member_commits_nothing_before_its_fsync() -> None:
    """§5.3."""
    cluster = Cluster(1)
    leader = cluster.elect("n1")
    leader.auto_persist = False
    leader.propose(b"x")
    assert (leader.raft.commit_index, leader.commands) == (2, [])
    leader.crash()
    leader.start()
    assert leader.raft.last_log_index == 2


def test_pitfall_4_a_late_fsync_of_truncated_entries_does_not_cover_their_replacements() -> None:
    cluster = Cluster(3)
    n1 = cluster["n1"]
    n1.auto_persist = False
    n1.step(append_entries(2, (1, 1), [2, 2, 2], sender="n2"))
    n1.step(append_entries(3, (1, 1), [3, 3, 3], sender="n3"))
    n1.persist(1)
    to_n3 = [m for m in sent(cluster, AppendEntriesResponse) if m.recipient == "n3"]
    assert not [m for m in to_n3 if m.success]
    n1.persist()
    to_n3 = [m for m in sent(cluster, AppendEntriesResponse) if m.recipient == "n3"]
    assert [m.match_index for m in to_n3 if m.success] == [4]
    assert n1.log_terms() == [1, 3, 3, 3]


# 5. Truncating on a stale or matching append -----------------------------------------------------


def test_pitfall_5_a_late_shorter_append_does_not_shorten_the_log() -> None:
    """§5.3: entries after those of a delayed append may be acknowledged already: they stay."""
    cluster = Cluster(3)
    n1 = cluster["n1"]
    append_response_to(n1, append_entries(2, (1, 1), [2, 2, 2]))
    reply = append_response_to(n1, append_entries(2, (1, 1), [2]))
    assert reply.match_index == 2
    assert n1.log_terms() == [1, 2, 2, 2]


def test_pitfall_5_a_conflict_truncates_only_from_the_conflict_on() -> None:
    """§5.3: what matches before the conflict is neither rewritten nor lost."""
    cluster = Cluster(3, logs={"n1": (1, 1, 2, 2)})
    n1 = cluster["n1"]
    append_response_to(n1, append_entries(3, (1, 1), [1, 2, 3]))
    assert n1.log_terms() == [1, 1, 2, 3]
    assert n1.disk.durable.entries[1].payload == b"2@1"


def test_pitfall_5_committed_entries_are_never_truncated() -> None:
    """§5.4: a conflict at or below the commit index is an invalid message."""
    cluster = Cluster(3, logs={"n1": (1, 1, 2, 2)})
    n1 = cluster["n1"]
    append_response_to(n1, append_entries(3, (3, 2), commit=3))
    before = n1.disk.written.copy()
    with pytest.raises(InvalidMessage):
        n1.step(append_entries(3, (1, 1), [3]))
    assert n1.disk.written == before
    assert n1.raft.commit_index == 3


def test_pitfall_5_an_append_below_the_commit_index_is_acknowledged() -> None:
    """§5.3: a stale append from before a compaction is acknowledged up to the commit index."""
    cluster = Cluster(3, options=replace(OPTIONS, max_log_cache_bytes=0))
    cluster.elect("n1")
    cluster.commit(b"a", b"b", b"c")
    n2 = cluster["n2"]
    n2.compact()
    reply = append_response_to(n2, append_entries(2, (1, 1), sender="n1", recipient="n2"))
    assert reply.success
    assert reply.match_index <= n2.disk.durable.last_index
    assert n2.raft.commit_index == 5


# 6. Pre-vote and check-quorum together -----------------------------------------------------------


def test_pitfall_6_a_rejoining_node_does_not_depose_the_leader() -> None:
    """Thesis §9.6: its pre-votes failed, so its term has not grown."""
    cluster = stable_cluster(3)
    term = cluster["n1"].raft.term
    cluster.isolate("n3")
    cluster.run(200)
    assert cluster["n3"].raft.term == term
    cluster.heal()
    cluster.run(30)
    assert cluster.leaders() == ["n1"]
    assert cluster["n1"].raft.term == term


def test_pitfall_6_an_isolated_leader_steps_down() -> None:
    """Thesis §6.2: otherwise its clients would wait forever."""
    cluster = stable_cluster(5)
    cluster.isolate("n1")
    cluster.run(40)
    assert len(cluster.leaders()) == 1
    assert cluster.leaders() != ["n1"]


def test_pitfall_6_a_leader_that_can_send_but_not_receive_steps_down() -> None:
    """Its heartbeats suppress elections until check-quorum makes it step down."""
    cluster = stable_cluster(3)
    for other in ("n2", "n3"):
        cluster.network.cut(other, "n1")
    ticks = cluster.run_until(lambda: set(cluster.leaders()) - {"n1"}, max_ticks=100)
    assert ticks < 8 * cluster.options.election_timeout_ticks
    cluster.heal()
    cluster.run(10)
    assert len(cluster.leaders()) == 1


def test_pitfall_6_a_follower_that_can_send_but_not_receive_does_not_disrupt() -> None:
    """n3's pre-votes arrive and fail, so the leader and its term stay."""
    cluster = stable_cluster(3)
    term = cluster["n1"].raft.term
    cluster.network.cut("n1", "n3")
    cluster.network.cut("n2", "n3")
    cluster.run(150)
    assert cluster.leaders() == ["n1"]
    assert cluster["n1"].raft.term == term


def test_pitfall_6_a_member_with_a_higher_term_can_rejoin() -> None:
    """Its rejections carry the term, which makes the leader step down."""
    cluster = stable_cluster(3)
    n3 = cluster["n3"]
    n3.crash()
    for image in (n3.disk.durable, n3.disk.written):
        image.hard_state = type(image.hard_state)(9, None)
    n3.start()
    cluster.run(60)
    assert len(cluster.leaders()) == 1
    assert {server.raft.term for server in cluster.up()} == {cluster.leader().raft.term}
    cluster.commit(b"x")
    assert n3.commands[-1:] == [b"x"]


def test_pitfall_6_a_partial_partition_has_a_stable_leader() -> None:
    """n1 and n2 cannot reach each other, but both reach n3."""
    cluster = stable_cluster(3)
    cluster.network.cut("n1", "n2")
    cluster.network.cut("n2", "n1")
    cluster.run(100)
    terms = {cluster.leader().raft.term}
    cluster.run(100)
    assert {cluster.leader().raft.term} == terms
    cluster.leader().propose(b"x")
    cluster.run(5)
    assert cluster["n3"].commands == [b"x"]


# 7. A removed member that keeps campaigning ------------------------------------------------------


def test_pitfall_7_a_removed_member_stops_campaigning() -> None:
    """§6: once it has seen its removal it neither pre-votes nor votes for itself."""
    cluster = stable_cluster(3)
    cluster["n1"].propose_configuration(configuration(["n1", "n2"]))
    cluster.deliver()
    cluster.run(4)
    n3 = cluster["n3"]
    if not n3.raft.is_removed:  # the leader must have sent it the commit of its removal
        pytest.fail("a reachable member should learn of its removal")
    sent(cluster, RequestVote)
    n3.tick(200)
    n3.campaign()
    assert sent(cluster, RequestVote) == []
    assert n3.raft.role is Role.FOLLOWER


def test_pitfall_7_a_member_unaware_of_its_removal_stays_in_its_term() -> None:
    """§6: its pre-votes fail, because the other members have a leader."""
    cluster = stable_cluster(3)
    cluster.isolate("n3")
    cluster["n1"].propose_configuration(configuration(["n1", "n2"]))
    cluster.run(5)
    cluster.heal()
    term = cluster["n1"].raft.term
    cluster.run(150)
    assert cluster.leaders() == ["n1"]
    assert {cluster[i].raft.term for i in ("n1", "n2", "n3")} == {term}


# 8. A voter that still thinks it is a learner refusing to vote -----------------------------------


def test_pitfall_8_a_learner_unaware_of_its_promotion_votes() -> None:
    """§6: the candidate's log may be ahead of the voter's idea of who may vote.

    n2 and the learner n4 are voters in the leader's newest configuration (n1 n2 n4). n1 dies;
    n2 knows the promotion, n4 does not: only n4's vote can elect n2.
    """
    cluster = stable_cluster(2, learners=("n4",))
    cluster.network.cut("n1", "n4")
    cluster["n1"].propose_configuration(configuration(["n1", "n2", "n4"]))
    cluster.deliver()
    assert cluster["n4"].raft.is_learner
    assert cluster["n2"].raft.configuration.voters == {"n1", "n2", "n4"}
    cluster.crash("n1")
    cluster.run_until(lambda: cluster["n2"].is_leader, max_ticks=100)
    cluster.run(5)
    assert not cluster["n4"].raft.is_learner


def test_pitfall_8_a_voter_without_any_configuration_votes() -> None:
    """§6: a server may be promoted before it has received its first entry."""
    cluster = Cluster(2)
    newcomer = cluster.add("n3")
    newcomer.tick(cluster.options.election_timeout_ticks)
    reply = vote_response_to(newcomer, request_vote(3, (5, 2), sender="n2", recipient="n3"))
    assert reply.vote_granted
    newcomer.tick(100)
    assert newcomer.raft.role is Role.FOLLOWER  # but it does not campaign itself


# 9. A configuration rolled back on truncation ----------------------------------------------------


def test_pitfall_9_a_truncated_configuration_is_rolled_back() -> None:
    """§6: the latest configuration *in the log* counts; one that is truncated is gone."""
    cluster = stable_cluster(3)
    n1 = cluster["n1"]
    cluster.isolate("n1")
    n1.propose_configuration(configuration(["n1", "n2"]))
    assert n1.raft.configuration.voters == {"n1", "n2"}
    cluster.run_until(lambda: set(cluster.leaders()) - {"n1"})
    cluster.commit(b"x")
    cluster.heal()
    cluster.run(10)
    assert n1.raft.configuration == cluster.initial
    assert n1.raft.committed_configuration == cluster.initial
    assert n1.raft.configuration_index == 1


def test_pitfall_9_a_rollback_may_restore_the_snapshots_configuration() -> None:
    """§6 with §7: the snapshot's configuration applies if none is left in the log."""
    cluster = stable_cluster(3)
    n1 = cluster["n1"]
    cluster.commit(b"a")
    n1.compact()
    cluster.isolate("n1")
    n1.propose_configuration(configuration(["n1", "n2"]))
    cluster.run_until(lambda: set(cluster.leaders()) - {"n1"})
    cluster.commit(b"x")
    cluster.heal()
    cluster.run(10)
    assert n1.raft.configuration == cluster.initial
    assert n1.raft.configuration_index == 1


def test_pitfall_9_a_rolled_back_change_can_be_proposed_again() -> None:
    """§6."""
    cluster = stable_cluster(3)
    cluster.isolate("n1")
    target = configuration(["n1", "n2"])
    cluster["n1"].propose_configuration(target)
    cluster.run_until(lambda: set(cluster.leaders()) - {"n1"})
    cluster.run(4)
    cluster.heal()
    cluster.run(10)
    cluster.leader().propose_configuration(target)
    cluster.run(10)
    assert cluster["n1"].raft.committed_configuration == target


# 10. A snapshot carrying an uncommitted or stale configuration -----------------------------------


def test_pitfall_10_a_snapshot_has_the_committed_configuration() -> None:
    """§7: it must not carry a newer, uncommitted one."""
    cluster = stable_cluster(3)
    n1 = cluster["n1"]
    cluster.isolate("n1")
    n1.propose_configuration(configuration(["n1", "n2"]))
    assert n1.raft.committed_configuration == cluster.initial
    n1.compact()
    metadata = n1.disk.durable.snapshot
    assert metadata is not None
    assert (metadata.configuration, metadata.configuration_index) == (cluster.initial, 1)


def test_pitfall_10_entries_retained_before_a_snapshot_do_not_restore_old_configurations() -> None:
    """§7: entries kept behind the snapshot for slow followers may hold older configurations."""
    cluster = stable_cluster(3)
    cluster["n1"].propose_configuration(configuration(["n1", "n2"]))
    cluster.run(5)
    cluster.commit(b"x")
    n2 = cluster["n2"]
    n2.compact(tail=10)
    n2.crash()
    n2.start()
    assert n2.raft.configuration.voters == {"n1", "n2"}
    assert n2.raft.configuration_index == 3


def test_pitfall_10_a_configuration_after_the_snapshot_takes_precedence() -> None:
    """§7: the newest one in the log or snapshot applies, also after a restart."""
    cluster = stable_cluster(3)
    n2 = cluster["n2"]
    cluster.commit(b"x")
    n2.compact()
    cluster["n1"].propose_configuration(configuration(["n1", "n2"]))
    cluster.run(5)
    n2.crash()
    n2.start()
    assert n2.raft.configuration.voters == {"n1", "n2"}


def test_pitfall_10_a_snapshot_older_than_the_log_does_not_replace_its_configuration() -> None:
    """§7."""
    cluster = stable_cluster(3)
    cluster["n1"].propose_configuration(configuration(["n1", "n2"]))
    cluster.run(5)
    metadata = SnapshotMetadata(2, 2, cluster.initial, 1)
    cluster["n2"].step(InstallSnapshot(2, "n1", "n2", metadata, epoch=3))
    assert cluster["n2"].raft.configuration.voters == {"n1", "n2"}


# 13. A retried proposal applied twice after a leader change --------------------------------------


def test_pitfall_13_the_core_never_repeats_a_proposal() -> None:
    """A proposal is one entry: repeated and late appends across a leader change apply it once.

    (That a *client's* retry is applied once is the state machine's duty: sessions.)
    """
    cluster = stable_cluster(3)
    cluster["n1"].propose(b"once")
    cluster.network.duplicate()
    late = [m for m in cluster.network.in_flight if isinstance(m, AppendEntries)]
    cluster.deliver()
    cluster["n1"].transfer_leadership("n2")
    cluster.deliver()
    cluster.network.inject(*late)
    cluster.run(10)
    assert cluster.leaders() == ["n2"]
    for server in cluster.up():
        assert server.commands == [b"once"]


def test_pitfall_13_the_proposer_can_tell_whether_its_entry_survived() -> None:
    """If the entry applied at the proposed index has another term, the proposal was lost."""
    cluster = stable_cluster(3)
    n1 = cluster["n1"]
    cluster.isolate("n1")
    proposed = n1.propose(b"lost")
    cluster.run_until(lambda: set(cluster.leaders()) - {"n1"})
    cluster.commit(b"other")
    cluster.heal()
    cluster.run(10)
    assert n1.disk.written.term(proposed.first_index) != proposed.term
    assert b"lost" not in n1.commands


# 14. Expiry decided by a local clock: see test_purity.py: the core has no clock ------------------
# 15. A stale acknowledgement counted toward the quorum -------------------------------------------


def test_pitfall_15_acknowledgements_of_an_earlier_epoch_are_not_counted() -> None:
    """A disconnect ends the epoch, so later responses from it are stale."""
    cluster = stable_cluster(3)
    leader = cluster["n1"]
    leader.propose(b"x")
    old = sent(cluster, AppendEntries, recipient="n2")[-1].epoch
    cluster.network.drop()
    leader.disconnected("n2")
    leader.step(acknowledgement(leader.raft.term, 3, epoch=old))
    assert leader.raft.commit_index == 2
    assert (
        leader.raft.progress["n2"].match_index == 2 or leader.raft.progress["n2"].match_index == 0
    )


def test_pitfall_15_acknowledgements_of_an_earlier_term_are_not_counted() -> None:
    """A re-elected leader may receive responses about other entries from its earlier term."""
    cluster = stable_cluster(3)
    leader = cluster["n1"]
    leader.propose(b"first")
    cluster.deliver(between("n1", "n2"))
    late = cluster.network.drop(between("n2", "n1"))
    assert late
    first_term = leader.raft.term
    cluster.crash("n1", "n2", "n3")
    cluster.restart("n1", "n2", "n3")
    leader = cluster.elect("n1")
    assert leader.raft.term > first_term
    cluster.network.cut("n1", "n2")
    cluster.network.cut("n1", "n3")
    before = leader.raft.commit_index
    leader.propose(b"second")
    for message in late:
        leader.step(message)
    assert leader.raft.commit_index == before


def test_pitfall_15_an_acknowledgement_beyond_the_leaders_log_is_rejected() -> None:
    cluster = stable_cluster(3)
    leader = cluster["n1"]
    epoch = sent(cluster, AppendEntries, recipient="n2")[-1].epoch
    with pytest.raises(InvalidMessage):
        leader.step(acknowledgement(leader.raft.term, 99, epoch=epoch))
    assert leader.raft.progress["n2"].match_index == 2
    assert leader.raft.commit_index == 2


# 16. An applied index that is not atomic with the data -------------------------------------------


def test_pitfall_16_a_restart_replays_exactly_the_unapplied_entries() -> None:
    cluster = stable_cluster(3)
    cluster.commit(b"a", b"b")
    n2 = cluster["n2"]
    n2.flush()
    cluster.commit(b"c")
    n2.crash()
    n2.start()
    assert n2.raft.last_applied == 4
    cluster.run(4)
    assert n2.commands == [b"c"]
    assert n2.state == cluster["n1"].state


def test_pitfall_16_a_restarted_core_treats_the_applied_index_as_committed() -> None:
    cluster = stable_cluster(3)
    cluster.commit(b"a")
    n2 = cluster["n2"]
    n2.flush()
    n2.crash()
    n2.start()
    assert n2.raft.commit_index == n2.state.index == 3
    with pytest.raises(InvalidMessage):
        n2.step(append_entries(9, (1, 1), [9], sender="n3", recipient="n2"))
    assert n2.log_terms() == [1, 2, 2]


def test_pitfall_16_a_slow_state_machine_never_receives_an_entry_twice() -> None:
    cluster = stable_cluster(3)
    leader = cluster["n1"]
    leader.auto_apply = False
    leader.propose(b"a", b"b")
    cluster.deliver()
    assert (leader.raft.commit_index, leader.commands) == (4, [])
    leader.apply(1)
    leader.propose(b"c")
    cluster.deliver()
    leader.apply()
    assert leader.commands == [b"a", b"b", b"c"]


def test_pitfall_7_a_removed_member_ignores_timeout_now() -> None:
    cluster = stable_cluster(3)
    cluster["n1"].propose_configuration(configuration(["n1", "n2"]))
    cluster.run(6)
    n3 = cluster["n3"]
    n3.step(timeout_now(n3.raft.term, sender="n1", recipient="n3"))
    assert n3.raft.role is Role.FOLLOWER


def test_pitfall_4_a_pending_write_does_not_count_if_a_later_one_truncates_it() -> None:
    """Three writes are queued: entries, their replacement, and the same entries again.

    When the first is durable its entries are in the log, but the second is about to drop them:
    n1 may neither acknowledge nor apply them before the third is durable.
    """
    cluster = Cluster(3)
    n1 = cluster["n1"]
    n1.auto_persist = False
    n1.step(append_entries(2, (1, 1), [2, 2], sender="n2"))
    n1.step(append_entries(3, (1, 1), [3], sender="n3"))
    n1.step(append_entries(4, (1, 1), [2, 2, 4], sender="n2", commit=4))
    n1.persist(1)
    assert n1.commands == []
    n1.persist(1)
    assert n1.commands == []
    n1.persist(1)
    assert n1.commands == [b"2@2", b"3@2", b"4@4"]


def test_pitfall_4_pending_writes_do_not_count_after_a_snapshot_replaced_the_log() -> None:
    """Entries 2 to 6 are being written; a snapshot up to 4 replaces them, then new ones follow.

    When the first write is durable, n1 must not take the new entries for durable.
    """
    cluster = Cluster(3)
    n1 = cluster["n1"]
    cluster.states[4] = AppliedState(4, 3, 44, cluster.initial, 1)
    n1.auto_persist = False
    n1.step(append_entries(2, (1, 1), [2, 2, 2, 2, 2], sender="n2"))
    metadata = cluster.states[4].metadata()
    n1.step(InstallSnapshot(3, "n3", "n1", metadata, epoch=1))
    n1.step(append_entries(3, (4, 3), [3], sender="n3", commit=5))
    n1.persist(1)
    assert n1.commands == []
    n1.persist(1)
    assert n1.commands == []
    n1.persist()
    assert n1.commands == [b"5@3"]


def test_pitfall_4_a_heartbeat_gets_a_response_while_the_disk_is_slow() -> None:
    """A slow disk must not look like a dead member; the response has the durable index."""
    cluster = stable_cluster(3)
    n2 = cluster["n2"]
    n2.auto_persist = False
    cluster["n1"].propose(b"x")
    cluster.deliver()
    cluster.network.take_sent()
    cluster.tick(cluster.options.heartbeat_ticks, only=["n1"])
    cluster.deliver()
    responses = [m for m in sent(cluster, AppendEntriesResponse) if m.sender == "n2"]
    assert [m.match_index for m in responses] == [2]
    assert cluster["n1"].raft.progress["n2"].next_index == 4
