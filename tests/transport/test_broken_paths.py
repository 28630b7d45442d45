"""Faults that affect only one direction, or only new connections."""

from socket import AF_INET

import gevent
import pytest

from anchor.transport import CallRejected, InspectRequest
from anchor.transport.outgoing.channel import IDENTIFY
from anchor.transport.outgoing.channel_set import TrafficClass
from anchor.transport.rpc import client
from tests.support.transport.harness import append, running_network
from tests.transport.relay import Relay, relay_to


@pytest.fixture
def net():
    with running_network("a", "b", "c") as network:
        yield network


@pytest.fixture
def leader(net):
    """Node a, which sends heartbeats to b."""

    def lead():
        while True:
            net.nodes["a"].transport.send([append("a", "b", payloads=())])
            gevent.sleep(0.05)

    heartbeats = gevent.spawn(lead)
    yield net.nodes["a"]
    heartbeats.kill()


@pytest.fixture
def proxy(net, leader):
    """A proxy through which b reaches a, while a leads."""
    with relay_to(leader.transport.port, 1e9) as relay:
        net.override_member(net.nodes["b"], "a", address=f"127.0.0.1:{relay.port}")
        await_log_connection(net.nodes["b"], "a")
        yield relay


def await_log_connection(node, member_id):
    link = node.transport._peers[member_id].link
    node.wait_until(lambda: link.channel(TrafficClass.LOG).is_connected)
    return link


def await_forwarded_read(node, leader_id):
    broken, responses = -1, len(node.forward_responses)

    def has_response():
        nonlocal broken
        if broken < len(node.broken):  # as the replica does
            broken = len(node.broken)
            node.transport.forward(leader_id).read_index(1)
        return len(node.forward_responses) > responses

    node.wait_until(has_response)


def test_both_ends_notice_a_one_way_path_and_its_repair(net, proxy):
    a, b = net.nodes["a"], net.nodes["b"]
    proxy.upstream.delay_seconds = 4
    b.wait_until(lambda: b.transport.is_lost("a"))
    a.wait_until(lambda: a.transport.is_one_way("b"))
    assert "a" in a.transport.lost_by("b")
    assert not a.transport.is_one_way("c")
    proxy.upstream.delay_seconds = 0
    b.wait_until(lambda: b.transport.connected("a") and not a.transport.is_one_way("b"))


def test_follower_forwards_although_responses_queue_for_longer_than_the_timeout(net, proxy):
    proxy.downstream.delay_seconds = 2 * net.options.silence_timeout_ms / 1000
    for _ in range(3):
        await_forwarded_read(net.nodes["b"], "a")


def test_connections_that_reached_the_wrong_node_are_replaced(net, proxy):
    """Pings still reach the right node, so only the rejections show the fault."""
    b, request = net.nodes["b"], InspectRequest("topic", b"{}")
    proxy.target_port = b.transport.port
    await_log_connection(b, "a").reconnect(TrafficClass.LOG)
    await_log_connection(b, "a")
    with pytest.raises(CallRejected):
        b.transport.inspect("a", request, 30)
    proxy.target_port = net.nodes["a"].transport.port
    assert b.transport.inspect("a", request, 30).document == b"{}"
    await_forwarded_read(b, "a")


@pytest.mark.parametrize("failures", [0, 2])
def test_a_failover_needs_no_new_connection(net, monkeypatch, failures):
    """Two failures, as in a pause of the member, make a link try new connections."""
    b = net.nodes["b"]
    link = await_log_connection(b, "c")

    def drop(*_):
        gevent.sleep(3)
        raise TimeoutError

    monkeypatch.setattr(client, "connect", drop)
    for _ in range(failures):
        link.on_failure("timed out")
    await_forwarded_read(b, "c")


def test_a_leader_that_advertises_an_unreachable_ip_address_is_reached_at_its_source(net, leader):
    b = net.nodes["b"]
    net.override_member(b, "a", address=f"127.0.0.2:{leader.transport.port}")
    await_forwarded_read(b, "a")
    b.wait_until(lambda: b.transport.connected("a"))


def test_a_proxy_may_restart_although_another_node_has_its_port_at_the_source(net, leader):
    b, port = net.nodes["b"], net.nodes["c"].transport.port
    net.override_member(b, "a", address=f"127.0.0.2:{port}")
    link = b.transport._peers["a"].link
    for _ in range(2):
        b.wait_until(lambda: link.channel().endpoint == (AF_INET, ("127.0.0.1", port)))
        relay = Relay(leader.transport.port, 1e9, address=("127.0.0.2", port))
        try:
            await_forwarded_read(b, "a")
            b.wait_until(lambda: b.transport.connected("a"))
        finally:
            relay.stop()


@pytest.mark.parametrize("is_write", [False, True], ids=["read", "write"])
def test_the_leader_is_not_lost_if_a_proxy_closes_a_stream_that_has_worked(
    net, proxy, monkeypatch, is_write
):
    a, b = net.nodes["a"], net.nodes["b"]
    link = await_log_connection(b, "a")
    b.wait_until(lambda: link.connected)
    stream = b.transport.forward("a")
    if is_write:  # The leader does not respond to a proposal that it accepts.
        stream.propose(1, [b"batch"])
    else:
        stream.read_index(1)
    a.wait_until(lambda: a.forwarded)
    # The response to this call follows those of the stream.
    link.channel(TrafficClass.LOG).call(IDENTIFY, link._authenticator.identify_request(), 30)
    failures = record_stream_failures(link, monkeypatch)
    proxy.close_connections()
    b.wait_until(lambda: b.broken)
    assert not failures
    await_forwarded_read(b, "a")


def test_the_leader_is_lost_if_only_pings_reach_it(net, proxy, monkeypatch):
    b = net.nodes["b"]
    link = await_log_connection(b, "a")
    b.wait_until(lambda: link.connected)
    proxy.target_port = net.nodes["c"].transport.port
    link.reconnect(TrafficClass.LOG)
    failures = record_stream_failures(link, monkeypatch)
    b.transport.forward("a").propose(1, [b"batch"])
    b.wait_until(lambda: b.broken)
    assert failures


def record_stream_failures(link, monkeypatch):
    """Stop the pings, so that only streams can fail. Return the list of reasons."""
    failures = []
    link._ping_channel = None  # This discards the result of a ping in flight.
    monkeypatch.setattr(link, "ping", lambda *_: None)
    monkeypatch.setattr(link, "on_failure", failures.append)
    return failures
