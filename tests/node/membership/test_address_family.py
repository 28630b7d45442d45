"""A node that listens on 0.0.0.0 in a network that has only IPv6."""

from __future__ import annotations

import socket
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from anchor.node.membership import address_family
from anchor.node.membership.address_family import AddressFamilyCheck
from tests.node.monitoring.fake_node import FakeNode
from tests.support.ipv6 import address_infos

ANY_IPV4 = "0.0.0.0"  # noqa: S104 - not bound


def checked(
    monkeypatch: pytest.MonkeyPatch, listen_host: str, *rounds: tuple[str, str]
) -> AddressFamilyCheck:
    """Each round gives the addresses of the node and of its peer. The last one has a leader."""
    remaining, deps = list(rounds), Mock(listen_host=listen_host, peers=["peer:1"])
    deps.local_member.address = "own:1"

    def next_round(_seconds: float) -> None:
        records.update(zip(("own", "peer"), remaining.pop(0), strict=True))
        deps.raft.leader_id = None if remaining else "n1"

    def getaddrinfo(host: str, port: int, **_: object) -> list[object]:
        if not records[host]:
            raise socket.gaierror
        return address_infos(records[host].split(), port)

    records: dict[str, str] = {}
    next_round(0)
    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    monkeypatch.setattr(address_family, "gevent", SimpleNamespace(sleep=next_round))
    check = AddressFamilyCheck(deps)
    check.run()
    assert deps.events.emit.call_count == bool(check.reason)
    return check


@pytest.mark.parametrize(
    ("listen_host", "own", "peer", "warns"),
    [
        (ANY_IPV4, "fd00::1", "fd00::2", True),
        (ANY_IPV4, "127.0.1.1", "fd00::2", True),  # Debian's /etc/hosts
        (ANY_IPV4, "::1", "", True),
        ("::", "fd00::1", "fd00::2", False),
        (ANY_IPV4, "fd00::1 10.0.0.1", "fd00::2", False),
        (ANY_IPV4, "::1 127.0.0.1", "::1 127.0.0.1", False),
        (ANY_IPV4, "", "", False),
    ],
)
def test_only_a_node_without_any_ipv4_address_warns(
    monkeypatch: pytest.MonkeyPatch, listen_host: str, own: str, peer: str, *, warns: bool
) -> None:
    assert ("--host ::" in checked(monkeypatch, listen_host, (own, peer)).reason) == warns


def test_readiness_names_the_flag_to_anyone_once_the_names_resolve(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    node = FakeNode()
    node.membership.address_family = checked(monkeypatch, ANY_IPV4, ("", ""), ("fd00::1", ""))
    assert node.failed() == []  # A proxy translates.
    node.become(node.raft.configuration, leader_id=None)
    (check,) = (each for each in node.health() if each.name == "leader")
    assert "--host ::" in check.reason
    assert "--host ::" in check.public_reason
