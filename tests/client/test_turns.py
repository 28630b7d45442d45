"""Failover: broken endpoints never keep a healthy one from being tried within the deadline."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import threading
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from anchor.client import Client, Unreachable, connections, download
from anchor.client.connections import Request
from anchor.client.core import retry
from anchor.client.download import open_download
from tests.client.fake_cluster import FakeEntry
from tests.client.fakes import Act, FakeCluster, FakeNode, Reply, Seen, json_reply, problem
from tests.stopwatch import Stopwatch

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

ROOT = Path(__file__).resolve().parent.parent.parent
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


def mute(_: Seen) -> Act:
    """Accept requests and never respond, like a stopped process."""
    return Act.HANG


def not_joined(seen: Seen) -> Reply:
    """Respond like a node that has not joined a cluster yet."""
    if seen.target == "/status":
        return json_reply({"node_id": "n9", "cluster_id": "", "leader_id": None, "peers": []})
    return problem(503, "no_leader", retryable=True)


CALLS["export"] = downloaded


@pytest.fixture(params=["switched off", "unresolvable", "mute", "not joined"])
def useless(
    request: pytest.FixtureRequest, deaf: tuple[str, int], monkeypatch: pytest.MonkeyPatch
) -> Iterator[list[str]]:
    """Two endpoints with the same fault."""
    if request.param == "switched off":
        yield [f"127.0.0.1:{deaf[1]}", f"localhost:{deaf[1]}"]
    elif request.param == "unresolvable":
        look_up, over = socket.getaddrinfo, threading.Event()

        def wait(host: str, *rest: object, **named: object) -> object:
            if host.endswith(".invalid"):
                over.wait()
                raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
            return look_up(host, *rest, **named)  # type: ignore[arg-type]

        monkeypatch.setattr(socket, "getaddrinfo", wait)
        yield ["a.invalid:8001", "b.invalid:8001"]
        over.set()
    else:
        script = mute if request.param == "mute" else not_joined
        with FakeNode(script) as one, FakeNode(script) as other:
            yield [one.endpoint, other.endpoint]


@pytest.fixture
def short_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the connect and silence timeouts to a fifth."""
    for module in (retry, download):
        monkeypatch.setattr(module, "CONNECT_SECONDS", retry.CONNECT_SECONDS / 5)
    for module in (connections, download):
        monkeypatch.setattr(module, "SILENCE_SECONDS", connections.SILENCE_SECONDS / 5)


@pytest.mark.usefixtures("short_timeouts")
@pytest.mark.parametrize("call", CALLS)
def test_two_useless_endpoints_cost_no_call(useless: list[str], call: str) -> None:
    """This holds even if ``patience`` expires while the first one is tried."""
    cluster = FakeCluster()
    with FakeNode(cluster=cluster) as node:
        client = Client([*useless, node.endpoint], timeout=5, patience=0.3, sessions=call == "put")
        with client:
            cluster.entries["/kv/k"] = FakeEntry(b"value", 1, 1, 1)
            answer = CALLS[call](client)
        if call in {"members", "status"}:
            assert "n1" in str(answer)
        elif call in {"get", "export"}:
            assert answer == b"value"


def test_a_node_without_a_cluster_is_heard_if_nobody_knows_more(nowhere: str) -> None:
    with FakeNode(not_joined) as node, Client([nowhere, node.endpoint], timeout=5) as client:
        assert client.status()["node_id"] == "n9"


def test_a_name_that_is_not_resolved_does_not_outlast_the_deadline(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    over = threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: over.wait())
    with Client("name.invalid:8001", timeout=0.3) as client:
        with Stopwatch() as watch, pytest.raises(Unreachable, match="in time"):
            client.get("k")
        assert watch.seconds < 2
    over.set()


@pytest.mark.parametrize("verb", [["status"], ["get", "k"], ["members"], ["put", "k", "v"]])
def test_ctrl_c_ends_a_verb_at_once(verb: list[str]) -> None:
    asked = threading.Event()

    def hang(_: Seen) -> Act:
        asked.set()
        return Act.HANG

    with FakeNode(hang) as node:
        command = [sys.executable, "-m", "anchor", *verb, "--endpoints", node.endpoint]
        with subprocess.Popen(
            [*command, "--timeout", "60"], cwd=ROOT, stderr=subprocess.PIPE
        ) as process:
            assert asked.wait(20)
            process.send_signal(signal.SIGINT)
            assert process.wait(5) == 130
            assert process.stderr is not None
            assert process.stderr.read() == b""


@pytest.mark.blocking
def test_a_child_works_whatever_other_threads_were_doing() -> None:
    with FakeNode() as node, Client(node.endpoint) as client:
        over = threading.Event()

        def work(number: int) -> None:
            while not over.is_set():
                client.put(f"k{number}", "v")

        threads = [threading.Thread(target=work, args=(number,)) for number in range(4)]
        for thread in threads:
            thread.start()
        try:
            for _ in range(40):
                child = os.fork()
                if not child:
                    signal.alarm(20)
                    client.put("child", "v")
                    os._exit(0)
                assert os.waitpid(child, 0)[1] == 0
        finally:
            over.set()
            for thread in threads:
                thread.join()
