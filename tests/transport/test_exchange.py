"""Every kind of message and call, between real transports on loopback."""

from __future__ import annotations

import pytest

from anchor.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    RequestVote,
    RequestVoteResponse,
    TimeoutNow,
)
from anchor.raft.peer_acks import AckedState
from anchor.transport import (
    AdminRequest,
    AdminResponse,
    CallRejected,
    CompareDigest,
    ForwardClosed,
    JoinRequest,
    JoinResponse,
    RemoveRequest,
    TransportOptions,
    Unreachable,
    admin_requests,
)
from anchor.transport.outgoing import channel as channels
from tests.transport.harness import CLUSTER, append, incarnation_of, running_network

A, B = incarnation_of("a"), incarnation_of("b")


def test_an_append_arrives_and_its_answer_comes_back() -> None:
    with running_network("a", "b") as net:
        a, b = net.nodes["a"], net.nodes["b"]
        question = append("a", "b", 4, (b"one", b"\0two"), term=3, epoch=9, read_round=2)
        a.transport.send([question])
        b.wait_until(lambda: b.last_contacts)
        assert b.last_contacts == [question]
        a.wait_until(lambda: a.last_contacts)
        (answer,) = a.of_type(AppendEntriesResponse)
        assert (answer.match_index, answer.epoch, answer.read_round) == (6, 9, 2)
        assert (answer.sender, answer.recipient) == ("b", "a")


def test_appends_arrive_in_order_whether_joined_or_not() -> None:
    with running_network("a", "b") as net:
        a, b = net.nodes["a"], net.nodes["b"]
        for index in range(0, 400, 2):
            a.transport.send([append("a", "b", index, (b"%d" % index, b"%d" % (index + 1)))])
        b.wait_until(
            lambda: b.last_contacts and b.of_type(AppendEntries)[-1].entries[-1].index == 400
        )
        entries = [entry for message in b.of_type(AppendEntries) for entry in message.entries]
        assert [entry.payload for entry in entries] == [b"%d" % n for n in range(400)]
        assert [entry.index for entry in entries] == list(range(1, 401))


def test_every_message_of_another_epoch_is_kept_apart() -> None:
    with running_network("a", "b") as net:
        a, b = net.nodes["a"], net.nodes["b"]
        sent = [append("a", "b", 0, (), epoch=epoch) for epoch in range(1, 21)]
        for message in sent:
            a.transport.send([message])
        b.wait_until(lambda: sent[-1] in b.last_contacts)
        assert set(b.last_contacts) <= set(sent)


def test_a_leader_speaks_to_each_member_at_once() -> None:
    with running_network("a", "b", "c") as net:
        a, b, c = (net.nodes[name] for name in "abc")
        a.transport.send([append("a", "b"), append("a", "c", 7)])
        b.wait_until(lambda: b.last_contacts)
        c.wait_until(lambda: c.last_contacts)
        a.wait_until(lambda: len(a.last_contacts) == 2)
        assert b.last_contacts == [append("a", "b")]
        assert c.last_contacts == [append("a", "c", 7)]


def test_a_vote_is_answered_over_its_own_call() -> None:
    with running_network("a", "b") as net:
        a, b = net.nodes["a"], net.nodes["b"]
        question = RequestVote(5, "a", "b", 3, 2, leadership_transfer=True, incarnation=A)
        a.transport.send([question])
        a.wait_until(lambda: a.last_contacts)
        assert b.last_contacts == [question]
        assert a.last_contacts == [
            RequestVoteResponse(5, "b", "a", vote_granted=True, incarnation=B)
        ]


def test_votes_and_pre_votes_are_told_apart() -> None:
    """A denied pre-vote carries another term, and must still complete the pre-vote's call."""
    with running_network("a", "b") as net:
        a, b = net.nodes["a"], net.nodes["b"]
        b.grants_votes = False
        a.transport.send([RequestVote(6, "a", "b", 3, 2, pre_vote=True)])
        b.wait_until(lambda: len(b.last_contacts) == 1)
        a.transport.send([RequestVote(6, "a", "b", 3, 2)])
        b.wait_until(lambda: len(b.last_contacts) == 2)
        b.transport.send([RequestVoteResponse(6, "b", "a", vote_granted=True)])
        b.transport.send([RequestVoteResponse(9, "b", "a", vote_granted=False, pre_vote=True)])
        a.wait_until(lambda: len(a.last_contacts) == 2)
        assert set(a.last_contacts) == {
            RequestVoteResponse(6, "b", "a", vote_granted=True, incarnation=B),
            RequestVoteResponse(9, "b", "a", vote_granted=False, pre_vote=True, incarnation=B),
        }


def test_a_vote_that_the_core_ignores_ends_quietly() -> None:
    options = TransportOptions(silence_timeout_ms=600, vote_timeout_ms=100)
    with running_network("a", "b", options=options) as net:
        a, b = net.nodes["a"], net.nodes["b"]
        b.grants_votes = False
        a.transport.send([RequestVote(5, "a", "b", 3, 2)])
        b.wait_until(lambda: b.last_contacts)
        b.grants_votes = True
        a.transport.send([RequestVote(6, "a", "b", 3, 2)])
        a.wait_until(lambda: a.last_contacts)
        assert a.last_contacts[-1].term == 6


def test_a_handover_arrives() -> None:
    with running_network("a", "b") as net:
        a, b = net.nodes["a"], net.nodes["b"]
        a.transport.send([TimeoutNow(5, "a", "b")])
        b.wait_until(lambda: b.last_contacts)
        assert b.last_contacts == [TimeoutNow(5, "a", "b")]


def test_what_is_for_nobody_we_know_is_dropped() -> None:
    with running_network("a", "b") as net:
        a, b = net.nodes["a"], net.nodes["b"]
        a.transport.send([append("a", "z"), RequestVote(5, "a", "z", 3, 2), append("a", "b")])
        b.wait_until(lambda: b.last_contacts)
        assert b.last_contacts == [append("a", "b")]


def test_members_find_each_other_without_anything_to_say() -> None:
    with running_network("a", "b", "c") as net:
        for name, node in net.nodes.items():
            for other in set("abc") - {name}:
                node.wait_until(lambda n=node, o=other: n.transport.connected(o))  # type: ignore[misc]
        assert not net.nodes["a"].transport.connected("z")


def test_a_read_index_is_asked_and_answered() -> None:
    with running_network("a", "b") as net:
        a, b = net.nodes["a"], net.nodes["b"]
        stream = a.transport.forward("b")
        stream.read_index(1)
        stream.read_index(2, lease=True)
        a.wait_until(lambda: len(a.forward_responses) == 2)
        assert [(r.request_id, r.read_index, r.term) for r in a.forward_responses] == [
            (1, 71, 3),
            (2, 72, 3),
        ]
        assert [(q.sender, q.read_index, q.lease) for q in b.forwarded] == [
            ("a", True, False),
            ("a", True, True),
        ]


def test_a_proposal_is_answered_only_when_refused() -> None:
    with running_network("a", "b") as net:
        a, b = net.nodes["a"], net.nodes["b"]
        stream = a.transport.forward("b")
        stream.propose(1, [b"batch one", b"batch two"])
        stream.propose(2, [b"refuse me"])
        a.wait_until(lambda: a.forward_responses)
        assert b.forwarded[0].batches == (b"batch one", b"batch two")
        assert not b.forwarded[0].read_index
        (refusal,) = a.forward_responses
        assert (refusal.request_id, refusal.error_code, refusal.leader_id) == (
            2,
            "not_leader",
            "somebody",
        )


def test_a_closed_forward_stream_takes_nothing_and_says_nothing() -> None:
    with running_network("a", "b") as net:
        a = net.nodes["a"]
        stream = a.transport.forward("b")
        stream.read_index(1)
        a.wait_until(lambda: a.forward_responses)
        stream.close()
        assert stream.closed
        with pytest.raises(ForwardClosed):
            stream.propose(2, [b"late"])
        second = a.transport.forward("b")
        second.read_index(3)
        a.wait_until(lambda: len(a.forward_responses) == 2)
        assert a.broken == []


def test_a_leader_that_stops_breaks_the_forward_stream_once() -> None:
    with running_network("a", "b") as net:
        a, b = net.nodes["a"], net.nodes["b"]
        stream = a.transport.forward("b")
        stream.read_index(1)
        a.wait_until(lambda: a.forward_responses)
        b.transport.stop(0.1)
        a.wait_until(lambda: a.broken)
        assert a.broken == ["b"]
        assert stream.closed


def test_forwarding_to_a_stranger_is_refused_at_once() -> None:
    with running_network("a") as net, pytest.raises(Unreachable, match="z is not a known member"):
        net.nodes["a"].transport.forward("z")


def test_anybody_may_ask_who_answers() -> None:
    with running_network("a", "b") as net:
        found = net.nodes["a"].transport.identify(net.members["b"].address, 5)
        assert (found.member_id, found.incarnation) == ("b", incarnation_of("b"))
        assert (found.cluster_id, found.version) == (CLUSTER, "test")
        assert found.remembered == AckedState(7, match_index=A, committed_index=5)


def test_joining_and_removing_are_asked_at_an_address() -> None:
    with running_network("a", "b") as net:
        a, b = net.nodes["a"], net.nodes["b"]
        request = JoinRequest("z", "z:1", "z:2", 77, voter=False, forwarded=True)
        answer = a.transport.join(net.members["b"].address, request, 5)
        assert b.joins == [request]
        assert (answer.cluster_id, answer.leader_id, answer.promoted) == (CLUSTER, "b", True)
        refusal = a.transport.remove(net.members["b"].address, RemoveRequest("z"), 5)
        assert b.removes == [RemoveRequest("z")]
        assert refusal.error_code == "last_voter"


def test_who_is_not_let_in_as_whom_it_says_is_told_of_on_both_sides(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    with running_network("a", "b") as net:
        refusal = JoinResponse("wrong_node", "the node at z:1 is y, not z")
        monkeypatch.setattr(net.nodes["b"], "on_join", lambda *_: refusal)
        for _ in range(3):
            request = JoinRequest("z", "z:1", "")
            assert net.nodes["a"].transport.join(net.members["b"].address, request, 5) == refusal
        assert caplog.text.count("rejected 'z': join denied: the node at z:1 is y, not z") == 1


@pytest.mark.parametrize("path", [channels.ADMIN, "/anchor.v1.Peer/Nothing"])
def test_orders_are_asked_at_an_address(path: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The first releases lack the method and accept the request as a join."""
    with running_network("a", "b") as net:
        a, b = net.nodes["a"], net.nodes["b"]
        monkeypatch.setattr(channels, "ADMIN", path)
        request = AdminRequest(admin_requests.Promote("z"), forwarded=True)
        refusal = a.transport.admin_request(net.members["b"].address, request, 5)
        assert b.admin_requests == [request]
        assert refusal == AdminResponse("not_a_member", "no such member")


def test_digests_are_compared() -> None:
    with running_network("a", "b") as net:
        a, b = net.nodes["a"], net.nodes["b"]
        assert a.transport.compare_digest("b", 7, b"", [5, 6], 5) == b"digest of 7"
        assert a.transport.compare_digest("b", 8, b"majority", [], 5) is None
        assert b.compared == [
            CompareDigest("a", 7, b"", (A, 5, 6)),
            CompareDigest("a", 8, b"majority", (A,)),
        ]
        with pytest.raises(Unreachable):
            a.transport.compare_digest("z", 7, b"", [], 5)


def test_nobody_there_is_unreachable() -> None:
    with running_network("a", "b") as net:
        a, b = net.nodes["a"], net.nodes["b"]
        b.transport.stop(0)
        with pytest.raises(Unreachable, match="connection refused"):
            a.transport.identify(net.members["b"].address, 5)


def test_a_follower_answers_a_leader_it_does_not_know_yet() -> None:
    with running_network("a", "b") as net:
        a, b = net.nodes["a"], net.nodes["b"]
        b.transport.set_members([])
        a.transport.send([append("a", "b")])
        a.wait_until(lambda: a.last_contacts)
        assert b.last_contacts == [append("a", "b")]
        a.transport.send([RequestVote(5, "a", "b", 3, 2)])
        a.wait_until(lambda: a.of_type(RequestVoteResponse))


def test_a_joiner_hears_its_leader_once_it_knows_its_cluster() -> None:
    with running_network("a", "b") as net:
        a, b = net.nodes["a"], net.nodes["b"]
        b.transport.set_members([])
        b.transport.set_cluster_id("")
        a.transport.send([append("a", "b")])
        a.wait_until(lambda: a.disconnected)
        assert b.last_contacts == []
        b.transport.set_cluster_id(CLUSTER)

        def try_again() -> bool:
            a.transport.send([append("a", "b")])
            return bool(a.last_contacts)

        a.wait_until(try_again)
        assert b.last_contacts[0] == append("a", "b")


def test_remove_needs_the_cluster_id() -> None:
    with running_network("a", "b") as net:
        a, b = net.nodes["a"], net.nodes["b"]
        a.transport.set_cluster_id("another")
        with pytest.raises(CallRejected, match="cluster"):
            a.transport.remove(net.members["b"].address, RemoveRequest("z"), 5)
        assert b.removes == []
