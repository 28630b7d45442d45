"""Failover: broken endpoints never keep a healthy one from being tried within the deadline."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from anchor.client import Client, Refused, Unreachable
from anchor.client.core import retry
from anchor.client.download import open_download
from anchor.client.http import pool
from anchor.client.http.connections import Request
from tests.support.client.fake_cluster import FakeEntry
from tests.support.client.fakes import (
    Act,
    FakeCluster,
    FakeNode,
    ReceivedRequest,
    Reply,
    json_reply,
    problem,
)
from tests.support.stopwatch import Stopwatch

ROOT = Path(__file__).resolve().parents[3]
CALLS: dict[str, Callable[[Client], object]] = {
    "get": lambda client: client.get("k"),
    "put": lambda client: client.put("k", "v"),
    "delete": lambda client: client.delete("k"),
    "members": lambda client: client.members(),
    "status": lambda client: client.status(),
}


def downloaded(client: Client) -> bytes:
    """Stream a response, as ``export`` and ``snapshot save`` do."""
    with open_download(client, Request("GET", "/kv/k")) as body:
        return body.read(10)


def unresponsive(_: ReceivedRequest) -> Act:
    """Accept requests and never respond, like a stopped process."""
    return Act.HANG


def not_joined(seen: ReceivedRequest) -> Reply:
    """Respond like a node that has not joined a cluster yet."""
    if seen.target == "/status":
        return json_reply({"node_id": "n9", "cluster_id": "", "leader_id": None, "peers": []})
    return problem(503, "no_leader", retryable=True)


@pytest.fixture(params=["switched off", "unresolvable", "mute", "not joined"])
def broken_endpoints(
    request: pytest.FixtureRequest,
    hanging_address: tuple[str, int],
    monkeypatch: pytest.MonkeyPatch,
) -> Iterator[list[str]]:
    """Two endpoints with the same fault."""
    if request.param == "switched off":
        yield [f"127.0.0.1:{hanging_address[1]}", f"localhost:{hanging_address[1]}"]
    elif request.param == "unresolvable":
        getaddrinfo, finished = socket.getaddrinfo, threading.Event()

        def wait(host: str, *rest: object, **named: object) -> object:
            if host.endswith(".invalid"):
                finished.wait()
                raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
            return getaddrinfo(host, *rest, **named)  # type: ignore[arg-type]

        monkeypatch.setattr(socket, "getaddrinfo", wait)
        yield ["a.invalid:8001", "b.invalid:8001"]
        finished.set()
    else:
        script = unresponsive if request.param == "mute" else not_joined
        with FakeNode(script) as one, FakeNode(script) as other:
            yield [one.endpoint, other.endpoint]


@pytest.fixture
def short_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the connect and silence timeouts to a fifth."""
    monkeypatch.setattr(retry, "CONNECT_SECONDS", retry.CONNECT_SECONDS / 5)
    monkeypatch.setattr(pool, "SILENCE_SECONDS", pool.SILENCE_SECONDS / 5)


@pytest.mark.costly
@pytest.mark.usefixtures("short_timeouts")
@pytest.mark.parametrize("call", CALLS)
def test_call_succeeds_after_two_broken_endpoints(broken_endpoints: list[str], call: str) -> None:
    """This holds even if ``patience`` expires while the first one is tried."""
    cluster = FakeCluster()
    with FakeNode(cluster=cluster) as node:
        client = Client(
            [*broken_endpoints, node.endpoint], timeout=5, patience=0.3, sessions=call == "put"
        )
        with client:
            cluster.entries["/kv/k"] = FakeEntry(b"value", 1, 1, 1)
            result = CALLS[call](client)
        if call in {"members", "status"}:
            assert "n1" in str(result)
        elif call == "get":
            assert result == b"value"


@pytest.mark.blocking
@pytest.mark.usefixtures("short_timeouts")
def test_download_succeeds_after_two_broken_endpoints(broken_endpoints: list[str]) -> None:
    cluster = FakeCluster()
    cluster.entries["/kv/k"] = FakeEntry(b"value", 1, 1, 1)
    with (
        FakeNode(cluster=cluster) as node,
        Client([*broken_endpoints, node.endpoint], timeout=5, patience=0.3) as client,
    ):
        assert downloaded(client) == b"value"


@pytest.mark.blocking
def test_download_is_not_hedged() -> None:
    targets = []

    def hang(seen: ReceivedRequest) -> Act:
        targets.append(seen.target)
        return Act.HANG

    with (
        FakeNode(hang) as node,
        Client(node.endpoint, timeout=1) as client,
        pytest.raises(Unreachable, match="in time"),
    ):
        downloaded(client)
    assert targets == ["/kv/k"]


@pytest.mark.blocking
def test_download_uses_no_discovered_member(closed_endpoint: str) -> None:
    """The liveness check of a silent node reveals a member that would respond."""
    status = {"node_id": "n2", "cluster_id": "c", "leader_id": "n2"}

    def advertise(seen: ReceivedRequest) -> Reply | Act:
        if seen.target != "/status":
            return Act.HANG
        peers = [{"id": "n2", "http_address": other.endpoint}]
        return json_reply({**status, "node_id": "n1", "peers": peers})

    with (
        FakeNode(json_reply(status)) as other,
        FakeNode(advertise) as node,
        Client([node.endpoint, closed_endpoint], timeout=1) as client,
        pytest.raises(Unreachable),
    ):
        downloaded(client)


@pytest.mark.blocking
def test_download_needs_status_200() -> None:
    with (
        FakeNode(Reply(202, b"queued")) as node,
        Client(node.endpoint) as client,
        pytest.raises(Refused, match="http_202"),
    ):
        downloaded(client)


@pytest.mark.blocking
@pytest.mark.parametrize("size", [-1, 1, 2, 100])
def test_download_is_complete_with_any_read_size(size: int) -> None:
    with (
        FakeNode(Reply(200, b"value")) as node,
        Client(node.endpoint) as client,
        open_download(client, Request("GET", "/snapshot")) as download,
    ):
        assert b"".join(iter(lambda: download.read(size), b"")) == b"value"


@pytest.mark.blocking
def test_reading_no_bytes_of_a_download_does_not_wait() -> None:
    with (
        FakeNode(Act.FALL_SILENT) as node,
        Client(node.endpoint) as client,
        open_download(client, Request("GET", "/snapshot")) as download,
    ):
        assert download.read(0) == b""


def test_status_of_an_unjoined_node_is_the_last_resort(closed_endpoint: str) -> None:
    with (
        FakeNode(not_joined) as node,
        Client([closed_endpoint, node.endpoint], timeout=5) as client,
    ):
        assert client.status()["node_id"] == "n9"


def test_name_resolution_respects_the_deadline(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    finished = threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: finished.wait())
    with Client("name.invalid:8001", timeout=0.3) as client:
        with Stopwatch() as watch, pytest.raises(Unreachable, match="in time"):
            client.get("k")
        assert watch.seconds < 2
    finished.set()


@pytest.mark.system
@pytest.mark.parametrize("subcommand", [["status"], ["get", "k"], ["members"], ["put", "k", "v"]])
def test_ctrl_c_interrupts_a_waiting_subcommand(subcommand: list[str]) -> None:
    requested = threading.Event()

    def hang(_: ReceivedRequest) -> Act:
        requested.set()
        return Act.HANG

    with FakeNode(hang) as node:
        command = [sys.executable, "-m", "anchor", *subcommand, "--endpoints", node.endpoint]
        with subprocess.Popen(
            [*command, "--timeout", "60"], cwd=ROOT, stderr=subprocess.PIPE
        ) as process:
            assert requested.wait(60)
            process.send_signal(signal.SIGINT)
            assert process.wait(30) == 130
            assert process.stderr is not None
            assert process.stderr.read() == b""


@pytest.mark.system
@pytest.mark.blocking
@pytest.mark.filterwarnings("ignore:.*is multi-threaded")  # from Python 3.15, fork can raise it
def test_forked_child_is_not_blocked_by_locks_of_other_threads() -> None:
    with FakeNode() as node, Client(node.endpoint) as client:
        is_forked, has_written = threading.Event(), threading.Semaphore(0)

        def work(number: int) -> None:
            while not is_forked.is_set():
                client.put(f"k{number}", "v")
                has_written.release()

        for _ in range(40):
            is_forked.clear()
            has_written = threading.Semaphore(0)
            threads = [threading.Thread(target=work, args=(number,)) for number in range(4)]
            for thread in threads:
                thread.start()
            try:
                assert all(has_written.acquire(timeout=60) for _ in threads)
                child = os.fork()
                if not child:
                    signal.alarm(20)
                    client.put("child", "v")
                    os._exit(0)
            finally:
                is_forked.set()
                for thread in threads:
                    thread.join()
            assert os.waitpid(child, 0)[1] == 0
