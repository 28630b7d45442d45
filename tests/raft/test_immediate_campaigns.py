"""Followers that lose a leader without a lease elect another at once, in any order of events."""

from __future__ import annotations

from itertools import permutations

import pytest

from anchor.raft import Options, RequestVote, RequestVoteResponse, Role
from tests.support.raft.harness import Cluster, followers_of_n1, report_unreachable
from tests.support.raft.messages import sent
from tests.support.raft.network import between

OPTIONS = Options()
PAUSE = 2 * OPTIONS.heartbeat_ticks


def without_n1(size: int = 3, behind: tuple[str, ...] = ()) -> Cluster:
    """Return a cluster whose leader of term 2 has crashed. Those ``behind`` lack its last entry."""
    cluster = followers_of_n1(size, options=OPTIONS)
    for member_id in behind:
        cluster.network.cut("n1", member_id)
    cluster["n1"].propose(b"not for all")
    cluster.settle()
    cluster.crash("n1")
    return cluster


def detect(cluster: Cluster, *ids: str) -> None:
    for member_id in ids:
        report_unreachable(cluster, member_id)
        cluster[member_id].settle()


def terms(cluster: Cluster) -> set[int]:
    return {server.raft.term for server in cluster.up()}


def is_pre_vote(message: object) -> bool:
    return isinstance(message, RequestVote | RequestVoteResponse) and message.pre_vote


@pytest.mark.costly
@pytest.mark.parametrize("hops", [0, 1, 2])
@pytest.mark.parametrize("behind", [(), ("n2",), ("n2", "n4")], ids=str)
@pytest.mark.parametrize("survivors", [2, 3, 4], ids=["2 of 3", "3 of 5", "4 of 5"])
def test_one_election_suffices_in_any_order(survivors: int, behind: tuple, hops: int) -> None:
    """Between two detections, messages travel ``hops`` times."""
    size = 3 if survivors == 2 else 5
    for order in permutations(f"n{size - i}" for i in range(survivors)):
        cluster = without_n1(size, behind)
        cluster.crash(*(server.id for server in cluster.up() if server.id not in order))
        for member_id in order:
            detect(cluster, member_id)
            for _ in range(hops):
                cluster.deliver(count=len(cluster.network.in_flight))
        cluster.deliver()
        assert cluster.leaders(), order
        assert terms(cluster) == {3}, order


def test_a_late_member_responds_to_the_ignored_request_instead_of_campaigning() -> None:
    cluster = without_n1()
    detect(cluster, "n3")
    cluster.run(3 * PAUSE)
    detect(cluster, "n2")
    cluster.deliver()
    assert cluster.leaders() == ["n3"]
    assert not cluster["n3"].raft.is_transfer_election
    assert {request.sender for request in sent(cluster, RequestVote)} == {"n3"}


def test_a_member_that_may_not_campaign_votes_at_once() -> None:
    cluster = without_n1()
    cluster["n2"].raft.abstains = True
    detect(cluster, "n2", "n3")
    cluster.deliver()
    assert cluster.leaders() == ["n3"]


@pytest.mark.parametrize(("age", "delay"), [(0, PAUSE), (3, 0)])
def test_a_rival_that_crashes_delays_the_others_only_briefly(age: int, delay: int) -> None:
    cluster = without_n1(5)
    detect(cluster, "n2")
    cluster.deliver()
    cluster.crash("n2")
    cluster.run(age)
    detect(cluster, "n3", "n4", "n5")
    cluster.deliver()
    assert cluster.run_until(cluster.leaders) == delay
    assert terms(cluster) == {3}


def test_an_outvoted_member_does_not_disrupt_a_slow_election() -> None:
    cluster = without_n1(5, behind=("n2", "n3", "n4"))
    detect(cluster, "n2", "n3", "n4")
    cluster.deliver(is_pre_vote)
    cluster.network.hold(between(recipient="n2"))
    detect(cluster, "n5")
    cluster.run(2 * PAUSE)
    cluster.network.release()
    cluster.deliver()
    assert (cluster.leaders(), terms(cluster)) == (["n2"], {3})


def test_a_split_vote_is_repeated_after_a_short_pause() -> None:
    cluster = without_n1(5)
    cluster.network.hold(between("n2", "n3"))
    detect(cluster, "n2", "n3", "n4", "n5")
    cluster.deliver(is_pre_vote)
    cluster.deliver(between("n3", "n5"))
    cluster.network.release()
    cluster.deliver()
    assert cluster.run_until(cluster.leaders) == PAUSE
    assert terms(cluster) == {4}


def test_a_false_alarm_disturbs_nobody_and_ends_with_the_next_message() -> None:
    cluster = followers_of_n1(options=OPTIONS)
    for member_id in ("n2", "n3") * 3:
        raft = cluster[member_id].raft
        detect(cluster, member_id)
        cluster.run(OPTIONS.heartbeat_ticks)
        assert (raft.role, raft.leader_id, terms(cluster)) == (Role.FOLLOWER, "n1", {2})
        assert raft.ticks_until_election >= OPTIONS.election_timeout_ticks


def test_a_cut_off_member_follows_its_leader_for_a_whole_election_timeout() -> None:
    cluster = followers_of_n1(options=OPTIONS)
    raft = cluster["n2"].raft
    cluster.network.hold(between(recipient="n2"))
    detect(cluster, "n2")
    assert cluster.run_until(lambda: raft.leader_id is None) == OPTIONS.election_timeout_ticks
    assert raft.role is Role.PRE_CANDIDATE


@pytest.mark.parametrize("by_message", [False, True], ids=["by a probe", "by a message"])
def test_pre_votes_do_not_count_after_the_alarm_is_withdrawn(*, by_message: bool) -> None:
    cluster = followers_of_n1(options=OPTIONS)
    cluster.network.hold(between("n3", "n2"))
    detect(cluster, "n2", "n3")
    cluster.deliver()
    assert any(response.vote_granted for response in sent(cluster, RequestVoteResponse))
    assert cluster["n3"].raft.leader_id == "n1"
    if by_message:
        cluster["n1"].propose(b"still the leader")
        cluster.settle()
    else:
        cluster["n2"].raft.set_leader_reachable(True)
    cluster.network.release()
    cluster.deliver()
    assert {server.raft.leader_id for server in cluster.up()} == {"n1"}
