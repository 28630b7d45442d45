"""Dialing names that have several addresses, and name servers that are down."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from typing import Any

import gevent
import gevent.socket
import pytest
from gevent.event import Event
from gevent.queue import Queue

from anchor.http2.grpc_framing import CallFailed
from anchor.transport.rpc import dialing
from tests.support.ipv6 import address_infos, without_ipv6


@pytest.fixture
def listener() -> Iterator[socket.socket]:
    """Listen on IPv4 loopback."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield listener


def test_next_address_is_tried_if_the_first_is_dead(
    listener: socket.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One address drops SYNs and one refuses the connection."""
    port = listener.getsockname()[1]
    with socket.create_server(("127.0.0.2", port), backlog=0) as full:
        fillers = [socket.socket() for _ in range(3)]
        for filler in fillers:
            filler.setblocking(False)
            filler.connect_ex(full.getsockname())
        hosts = ["127.0.0.2", "127.0.0.3", "127.0.0.1"]
        addresses = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (host, port)) for host in hosts]
        monkeypatch.setattr(dialing, "getaddrinfo", lambda *_, **__: addresses)
        monkeypatch.setattr(dialing, "_CONNECT_SECONDS", 0.2)
        with dialing.connect(("several.example", port)) as sock:
            assert sock.getpeername() == ("127.0.0.1", port)
        for filler in fillers:
            filler.close()


def test_slow_attempt_is_not_cancelled_by_later_ones(
    listener: socket.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    started: list[SlowSocket] = []
    all_started = Event()

    class SlowSocket(gevent.socket.socket):
        """Only the first attempt connects, and only after the last one has started."""

        def connect(self, address: Any) -> None:
            started.append(self)
            if len(started) == 2:  # the last attempt must not time out on a busy machine
                monkeypatch.setattr(dialing, "_CONNECT_SECONDS", 60.0)
            if len(started) == 3:
                all_started.set()
            (all_started if self is started[0] else Event()).wait()
            super().connect(address)

    addresses = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", listener.getsockname())]
    monkeypatch.setattr(dialing, "getaddrinfo", lambda *_, **__: addresses)  # at once
    monkeypatch.setattr(dialing, "Socket", SlowSocket)
    monkeypatch.setattr(dialing, "_CONNECT_SECONDS", 0.01)
    with dialing.connect(listener.getsockname()) as sock:
        assert sock is started[0]
    gevent.idle()  # let the other attempts exit
    assert [each.fileno() for each in started] == [-1] * 3


def test_concurrent_lookups_of_one_name_are_shared(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise unresponsive name servers would occupy all of gevent's threads."""
    lookups: list[object] = []
    responded = Event()

    def resolve(*name: object, **_: object) -> Any:
        lookups.append(name)
        responded.wait()
        raise socket.gaierror(-3, "Temporary failure in name resolution")

    monkeypatch.setattr(dialing, "getaddrinfo", resolve)
    monkeypatch.setattr(dialing, "_SLOW_LOOKUP_SECONDS", 0.01)
    for _ in range(3):
        with pytest.raises(CallFailed, match=r"DNS lookup .* timed out"):
            dialing.connect(("slow.example", 1))
    assert len(lookups) == 1
    monkeypatch.setattr(dialing, "_SLOW_LOOKUP_SECONDS", 5)
    gevent.spawn(responded.set)
    with pytest.raises(CallFailed, match="has no address"):
        dialing.connect(("slow.example", 1))
    assert len(lookups) == 1
    gevent.sleep(0)
    assert not dialing._lookups


def test_the_last_answer_is_used_until_the_name_is_known_to_be_gone(
    listener: socket.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    target = ("gone.example", listener.getsockname()[1])
    results: Queue[Any] = Queue()

    def resolve(*_name: object, **_: object) -> Any:
        if isinstance(result := results.get(), OSError):
            raise result
        return result

    monkeypatch.setattr(dialing, "getaddrinfo", resolve)
    results.put([(socket.AF_INET, socket.SOCK_STREAM, 6, "", listener.getsockname())])
    dialing.connect(target).close()
    dialing.connect(target).close()  # the lookup hangs
    results.put(socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution"))
    gevent.idle()
    assert not dialing._lookups
    dialing.connect(target).close()
    results.put(socket.gaierror(socket.EAI_NONAME, "Name or service not known"))
    gevent.idle()
    results.put(socket.gaierror(socket.EAI_NONAME, "Name or service not known"))
    with pytest.raises(CallFailed, match="has no address"):
        dialing.connect(target)


@pytest.mark.parametrize("hosts", [("::1", "127.0.0.1"), ("127.0.0.1", "::1")])
def test_a_kernel_without_ipv6_neither_hides_the_ipv4_address_nor_its_error(
    listener: socket.socket, monkeypatch: pytest.MonkeyPatch, hosts: tuple[str, str]
) -> None:
    port = listener.getsockname()[1]
    addresses = address_infos(hosts, port)
    monkeypatch.setattr(dialing, "getaddrinfo", lambda *_, **__: addresses)
    monkeypatch.setattr(dialing, "Socket", without_ipv6(dialing.Socket))
    monkeypatch.setattr(dialing, "_CONNECT_SECONDS", 60.0)
    dialing.connect(("both.example", port)).close()
    listener.shutdown(socket.SHUT_RD)  # It stops listening, but keeps the port.
    with pytest.raises(ConnectionRefusedError):
        dialing.connect(("both.example", port))
