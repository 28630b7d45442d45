"""Members that keep their DNS names while their addresses change, as rescheduled pods do.

Each test controls a fake resolver that all members share.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator
from typing import Any

import gevent
import pytest
from gevent.event import AsyncResult, Event

from anchor.raft.configuration import Member
from anchor.raft.messages import AppendEntriesResponse
from anchor.transport import LocalMember, ProbeResult, Transport
from anchor.transport.rpc import dialing
from tests.support.ports import free_ports
from tests.support.transport.harness import CLUSTER, OPTIONS, FakeNode, append

IDS = ("a", "b", "c")


class DnsCluster:
    """Members with fixed names and one port, at changing addresses."""

    def __init__(self) -> None:
        self.port = free_ports(1)[0]
        self.hosts: dict[str, str] = {}  # the resolver's records
        self.nodes: dict[str, FakeNode] = {}
        self._members = [
            Member(i, f"{i}.example:{self.port}", incarnation=FakeNode(i).incarnation) for i in IDS
        ]

    def resolve(self, host: str, port: int, **_: object) -> list[tuple[Any, ...]]:
        """Resolve a name like ``getaddrinfo``."""
        if host not in self.hosts:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (self.hosts[host], port))]

    def start(self, member_id: str, host: str) -> None:
        """Start a member at this address, without updating the resolver."""
        node = self.nodes[member_id] = FakeNode(member_id)
        local = LocalMember(member_id, node.incarnation, CLUSTER, None)
        node.transport = Transport(local, f"{host}:{self.port}", node, OPTIONS)
        node.transport.start()
        node.transport.set_members(self._members)

    def stop(self, *member_ids: str) -> None:
        """Stop these members."""
        for member_id in member_ids:
            self.nodes.pop(member_id).transport.stop(0.1)

    def exchange(self) -> None:
        """Have each member send appends to every other until they are acknowledged."""
        for sender, node in self.nodes.items():
            for recipient in self.nodes.keys() - {sender}:
                self._exchange(node, sender, recipient)

    @staticmethod
    def _exchange(node: FakeNode, sender: str, recipient: str) -> None:
        count = len(node.received)

        def is_acknowledged() -> bool:
            node.transport.send([append(sender, recipient, count)])
            responses = [m for m in node.received[count:] if isinstance(m, AppendEntriesResponse)]
            return any(m.sender == recipient and m.match_index == count + 1 for m in responses)

        node.wait_until(is_acknowledged)


@pytest.fixture
def town(monkeypatch: pytest.MonkeyPatch) -> Iterator[DnsCluster]:
    """Yield three connected members."""
    town = DnsCluster()
    monkeypatch.setattr(dialing, "getaddrinfo", town.resolve)
    for number, member_id in enumerate(IDS, 1):
        town.start(member_id, f"127.0.1.{number}")
        town.hosts[f"{member_id}.example"] = f"127.0.1.{number}"
    town.exchange()
    yield town
    town.stop(*town.nodes)


def test_moved_member_is_reached_once_dns_is_updated(town: DnsCluster) -> None:
    town.stop("b")
    town.start("b", "127.0.1.9")
    town.nodes["a"].wait_until(lambda: not town.nodes["a"].transport.connected("b"))
    town.hosts["b.example"] = "127.0.1.9"
    town.exchange()


@pytest.mark.parametrize("is_unresolvable", [False, True])
def test_moved_member_is_reached_at_its_source_host_while_dns_is_stale(
    town: DnsCluster, *, is_unresolvable: bool
) -> None:
    """Resolvers cache both old addresses and negative responses."""
    town.stop("b")
    if is_unresolvable:
        del town.hosts["b.example"]
    town.start("b", "127.0.0.1")  # the source host of its connections
    town.exchange()


def test_member_is_reached_while_dns_hangs(
    town: DnsCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A new leader immediately needs another connection to each member."""
    town.stop("b")
    town.start("b", "127.0.0.1")
    town.nodes["b"].wait_until(lambda: town.nodes["b"].transport.connected("a"))
    responses = Event()

    def resolve(host: str, port: int, **_: object) -> list[tuple[Any, ...]]:
        responses.wait()
        return town.resolve(host, port)

    monkeypatch.setattr(dialing, "getaddrinfo", resolve)
    town.nodes["a"].transport.forward("b").read_index(1)
    town.nodes["b"].wait_until(lambda: town.nodes["b"].forwarded)
    responses.set()


def test_members_connect_and_move_although_every_lookup_is_slow(
    town: DnsCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def resolve(host: str, port: int, **_: object) -> list[tuple[Any, ...]]:
        gevent.sleep(2)
        return town.resolve(host, port)

    monkeypatch.setattr(dialing, "getaddrinfo", resolve)
    town.stop(*IDS)
    for number, member_id in enumerate(IDS, 7):
        town.hosts[f"{member_id}.example"] = f"127.0.1.{number}"
        town.start(member_id, f"127.0.1.{number}")
    town.exchange()
    town.hosts["new.example"] = town.hosts["b.example"]  # as for ``member add``
    assert town.nodes["a"].transport.identify(f"new.example:{town.port}", 1).member_id == "b"


def test_members_that_swap_addresses_are_not_confused(town: DnsCluster) -> None:
    town.stop("b", "c")
    town.start("b", "127.0.1.3")
    town.start("c", "127.0.1.2")
    town.nodes["a"].wait_until(lambda: not town.nodes["a"].transport.connected("b"))
    town.hosts |= {"b.example": "127.0.1.3", "c.example": "127.0.1.2"}
    town.exchange()


def test_all_members_move_at_once(town: DnsCluster) -> None:
    town.stop(*IDS)
    town.hosts.clear()
    for number, member_id in enumerate(IDS, 7):
        town.start(member_id, f"127.0.1.{number}")
    town.hosts |= {f"{member_id}.example": f"127.0.1.{n}" for n, member_id in enumerate(IDS, 7)}
    town.exchange()


def test_probe_needs_no_dns(town: DnsCluster) -> None:
    node = town.nodes["a"]

    def probe() -> ProbeResult:
        result: AsyncResult[ProbeResult] = AsyncResult()
        node.transport.probe("b", result.set, awaits_close=True)
        return result.get()

    node.wait_until(lambda: node.transport.rtt_bound_seconds("b"))
    town.hosts.clear()
    assert probe() is ProbeResult.ACCEPTED
    town.stop("b")
    node.wait_until(lambda: "b" in node.ended_appends)
    assert probe() is ProbeResult.FAILED
