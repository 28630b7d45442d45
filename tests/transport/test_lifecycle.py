"""Starting, stopping and changing members: cleanup, errors and log lines."""

from __future__ import annotations

import contextlib
import logging
import socket
import threading

import greenlet
import pytest

from anchor.raft.messages import RequestVote
from anchor.transport import (
    CallTimeout,
    JoinRequest,
    LocalMember,
    Transport,
    TransportError,
    Unreachable,
)
from anchor.transport.errors import BindFailed, ForwardClosed, PortInUse
from tests.support.stopwatch import Stopwatch
from tests.support.transport.harness import (
    CLUSTER,
    FakeNode,
    append,
    incarnation_of,
    running_network,
)


def transport_at(address: str) -> Transport:
    """Create a transport for this address without starting it."""
    return Transport(LocalMember("a", 1, CLUSTER), address, FakeNode("a"))


def test_start_raises_port_in_use() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        with pytest.raises(PortInUse, match=f"127.0.0.1:{port}: the port is in use"):
            transport_at(f"127.0.0.1:{port}").start()
    with running_network("b") as net:
        address = net.members["b"].address
        with pytest.raises(PortInUse):
            transport_at(address).start()


@pytest.mark.parametrize("address", ["203.0.113.7:0", "no such host:0", "nonsense", "127.0.0.1:x"])
def test_unbindable_address_raises_a_one_line_error(address: str) -> None:
    with pytest.raises(BindFailed) as failed:
        transport_at(address).start()
    assert not isinstance(failed.value, PortInUse)
    assert "\n" not in str(failed.value)


def test_stop_frees_the_port_and_is_idempotent() -> None:
    with running_network("a") as net:
        port = net.nodes["a"].transport.port
        net.nodes["a"].transport.stop(0.1)
        net.nodes["a"].transport.stop(0.1)
        net.add("b", port)


def test_stop_leaves_no_greenlets(caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.WARNING), running_network("a", "b", "c") as net:
        a, b = net.nodes["a"], net.nodes["b"]
        a.transport.send([append("a", "b"), append("a", "c"), RequestVote(5, "a", "b", 1, 1)])
        a.transport.forward("b").read_index(1)
        b.transport.send([append("b", "a", term=2)])
        a.wait_until(lambda: len(a.received) == 4 and a.forward_responses)
        a.transport.set_members([])
    assert not [record for record in caplog.records if record.name.startswith("grpc")]
    for node in net.nodes.values():
        node.wait_until(lambda n=node: not n.transport._greenlets)


def test_stop_cancels_calls_that_outlast_the_grace_period() -> None:
    with running_network("a", "b") as net:
        a, b = net.nodes["a"], net.nodes["b"]
        release = threading.Event()

        b.before_join = lambda: release.wait(60)
        failures: list[TransportError] = []

        def join() -> None:
            try:
                a.transport.join(net.members["b"].address, JoinRequest("z", "", ""), 20)
            except TransportError as error:
                failures.append(error)

        joiner = threading.Thread(target=join)
        joiner.start()
        b.wait_until(lambda: b.joins)
        with Stopwatch() as watch:
            b.transport.stop(0.2)
        assert watch.seconds < 2
        joiner.join(60)
        assert failures
        release.set()


def test_unary_call_times_out() -> None:
    with running_network("a", "b") as net:
        a, b = net.nodes["a"], net.nodes["b"]
        release = threading.Event()

        b.before_join = lambda: release.wait(60)
        with Stopwatch() as watch, pytest.raises(CallTimeout):
            a.transport.join(net.members["b"].address, JoinRequest("z", "", ""), 0.2)
        assert watch.seconds < 2
        release.set()


def test_member_is_reached_at_its_new_address() -> None:
    with running_network("a", "b") as net:
        a, b = net.nodes["a"], net.nodes["b"]
        a.transport.send([append("a", "b")])
        a.wait_until(lambda: a.received)
        b.transport.stop(0)
        moved = net.add("b")
        net.share_members()
        a.transport.send([append("a", "b", 5)])
        moved.wait_until(lambda: moved.received)
        assert moved.received == [append("a", "b", 5)]


def test_wrong_id_or_incarnation_at_an_address_is_logged_and_not_connected(
    caplog: pytest.LogCaptureFixture,
) -> None:
    with caplog.at_level(logging.INFO, "anchor.transport"), running_network("a", "b", "c") as net:
        a = net.nodes["a"]
        a.wait_until(lambda: a.transport.connected("b") and a.transport.connected("c"))
        net.override_member(a, "b", incarnation=incarnation_of("b") + 1)
        a.wait_until(lambda: "recreated" in caplog.text)
        assert not a.transport.connected("b")
        net.override_member(a, "b", address=net.members["c"].address)
        a.wait_until(lambda: "'c' responds at this address" in caplog.text)
        assert not a.transport.connected("b")
        assert a.transport.connected("c")


def test_healthy_cluster_logs_one_line_per_member(caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.DEBUG), running_network("a", "b") as net:
        a, b = net.nodes["a"], net.nodes["b"]
        a.wait_until(lambda: a.transport.connected("b") and b.transport.connected("a"))
        for index in range(20):
            a.transport.send([append("a", "b", index)])
            a.wait_until(lambda n=index: len(a.received) > n)
        lines = [r.getMessage() for r in caplog.records if r.name.startswith("anchor")]
    assert sorted(lines) == sorted(
        f"connected to {name} at {net.members[name].address}" for name in "ab"
    )


def test_set_members_never_yields() -> None:
    with running_network("a", "b", "c") as net:
        a = net.nodes["a"]
        a.transport.send([append("a", "b"), append("a", "c")])
        a.wait_until(lambda: len(a.received) == 2)
        switches: list[str] = []
        greenlet.settrace(lambda event, _greenlets: switches.append(event))
        try:
            a.transport.set_members([])
            a.transport.set_members(net.members.values())
            net.override_member(a, "b", incarnation=5)
        finally:
            greenlet.settrace(None)
        assert switches == []


def test_stop_waits_for_a_member_that_was_just_removed() -> None:
    with running_network("a", "b") as net:
        a = net.nodes["a"]
        a.wait_until(lambda: a.transport.connected("b"))
        a.transport.set_members([])
        a.transport.stop(1.0)
        assert not a.transport._greenlets


def test_graceful_stop_is_logged_by_peers_as_info(caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.INFO, "anchor.transport"), running_network("a", "b") as net:
        a, b = net.nodes["a"], net.nodes["b"]
        a.transport.send([append("a", "b")])
        b.transport.send([append("b", "a", term=2)])
        a.wait_until(lambda: len(a.received) == 2)
        b.wait_until(lambda: len(b.received) == 2)
        caplog.clear()
        b.transport.stop(0.2)
        a.wait_until(lambda: not a.transport.connected("b"))
    assert [(r.levelname, r.getMessage()) for r in caplog.records] == [("INFO", "b is stopping")]


def test_stopping_node_logs_no_warnings(
    caplog: pytest.LogCaptureFixture,
) -> None:
    with caplog.at_level(logging.INFO, "anchor.transport"), running_network("a", "b", "c") as net:
        a = net.nodes["a"]
        a.transport.send([append("a", "b"), append("a", "c")])
        a.wait_until(lambda: len(a.received) == 2)
        caplog.clear()
        a.transport.stop(0.2)
    assert not [r for r in caplog.records if r.levelno >= logging.WARNING]


def test_calls_to_a_closing_member_raise_only_transport_errors() -> None:
    with running_network("a", "b") as net:
        a = net.nodes["a"]
        stream = a.transport.forward("b")
        a.transport._peers["b"].retire()
        with pytest.raises(Unreachable):
            a.transport.compare_digest("b", 7, b"", [], 1.0)
        with pytest.raises(ForwardClosed):
            stream.propose(1, [b"x"])
        with pytest.raises(ForwardClosed):
            a.transport.forward("b").read_index(2)
        a.transport.stop(0.2)
        with pytest.raises(TransportError):
            a.transport.forward("b")
        with pytest.raises(TransportError):
            a.transport.compare_digest("b", 7, b"", [], 1.0)


@pytest.mark.parametrize("address", ["", "\udc80:1", "a\0b:1", "x y:1", "127.0.0.1:1"])
def test_invalid_address_raises_a_transport_error(address: str) -> None:
    with running_network("a") as net, pytest.raises(TransportError):
        net.nodes["a"].transport.identify(address, 1.0)


def test_dialing_an_http_port_gives_a_hint() -> None:
    with running_network("a") as net, socket.create_server(("127.0.0.1", 0)) as listener:

        def respond() -> None:
            with contextlib.suppress(OSError):  # the listener was closed
                while True:
                    connection, _ = listener.accept()
                    with connection:
                        connection.recv(1 << 16)
                        connection.sendall(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n")

        web = threading.Thread(target=respond, daemon=True)
        web.start()
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        with pytest.raises(Unreachable, match="does not use gRPC; is that an HTTP port"):
            net.nodes["a"].transport.identify(address, 2.0)
        listener.shutdown(socket.SHUT_RDWR)
        web.join(60)
