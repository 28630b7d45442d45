"""Slow DNS: a lookup that finishes within the call's timeout counts."""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from typing import Any

import pytest

from anchor.client import Client, Unreachable
from anchor.client.core import retry
from anchor.client.download import open_download
from anchor.client.http.connections import Request
from anchor.client.http.resolver import Name
from anchor.settings import split_address
from tests.support.client.fakes import FakeNode, Reply


class SlowDns:
    """Resolves the names in ``records`` after ``seconds``. The lookup of any other name hangs."""

    def __init__(self) -> None:
        self.records: dict[str, str | None] = {}  # the endpoint, or None if the name is unknown
        self.seconds = 0.6
        self.lookups: list[str] = []
        self.ended = threading.Event()

    def getaddrinfo(self, host: str, *_: object, **__: object) -> list[Any]:
        self.lookups.append(host)
        self.ended.wait(self.seconds if host in self.records else None)
        if (endpoint := self.records.get(host)) is None:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", split_address(endpoint))]


@pytest.fixture
def dns(monkeypatch: pytest.MonkeyPatch) -> Iterator[SlowDns]:
    slow = SlowDns()
    monkeypatch.setattr(socket, "getaddrinfo", slow.getaddrinfo)
    monkeypatch.setattr(retry, "CONNECT_SECONDS", 0.4)
    yield slow
    slow.ended.set()


@pytest.mark.parametrize("endpoints", ["a:1", "a:1,b:1,c:1", "hangs:1,a:1"])
def test_lookup_may_outlast_the_connect_timeout_and_patience(dns: SlowDns, endpoints: str) -> None:
    with FakeNode() as node, Client(endpoints, timeout=20, patience=0.1) as client:
        dns.records = dict.fromkeys("abc", node.endpoint)
        client.put("k", "v")
        assert client.get("k") == b"v"


@pytest.mark.blocking
def test_download_waits_for_slow_lookups(dns: SlowDns) -> None:
    with FakeNode(Reply(200, b"v")) as node, Client("hangs:1,a:1", patience=0.1) as client:
        dns.records = {"a": node.endpoint}
        with open_download(client, Request("GET", "/kv/k")) as body:
            assert body.read(10) == b"v"


def test_late_result_serves_a_later_call(dns: SlowDns) -> None:
    with FakeNode(Reply(200, b"v")) as node, Client("a:1") as client:
        dns.records, dns.seconds = {"a": node.endpoint}, 600
        with pytest.raises(Unreachable, match="DNS lookup did not finish"):
            client.get("k", timeout=0.3)
        ended, dns.ended = dns.ended, threading.Event()  # Any further lookup hangs.
        ended.set()
        assert client.get("k") == b"v"


def test_calls_share_a_lookup_that_hangs(dns: SlowDns) -> None:
    for _ in range(10):
        with Client("hangs:1", timeout=0.02) as client, pytest.raises(Unreachable):
            client.get("k")
    assert dns.lookups == ["hangs"]


@pytest.mark.blocking
def test_simultaneous_connections_are_notified_once_each() -> None:
    """After a failover, thousands of tasks start to connect before the first one resumes."""
    name, notified = Name("127.0.0.1", 1), []
    with ExitStack() as waiting:
        for number in range(100):
            waiting.enter_context(name.look_up(partial(notified.append, number), 1))
    assert notified == list(range(100))


def test_late_error_is_reported(dns: SlowDns) -> None:
    dns.records = {"a": None}
    with Client("a:1", patience=0.1) as client, pytest.raises(Unreachable, match="not known"):
        client.get("k")


@pytest.mark.parametrize("seconds", [0, 0.3])
def test_changed_record_takes_effect(dns: SlowDns, seconds: float) -> None:
    with FakeNode(Reply(200, b"old")) as old, FakeNode(Reply(200, b"new")) as new:
        dns.records, dns.seconds = {"a": old.endpoint}, seconds
        with Client("a:1", sessions=False) as client:
            assert client.get("k") == b"old"
            dns.records = {"a": new.endpoint}
            old.stop()
            assert client.get("k") == b"new"
