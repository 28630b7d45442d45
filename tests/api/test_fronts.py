"""A server with front-end processes: hand-offs, balancing, restarts and shutdown."""

from __future__ import annotations

import os
import signal
import ssl
import sys
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from select import select
from typing import TYPE_CHECKING

import pytest

from anchor.api.frontend.balancing import (
    CHECK_EVERY_REQUESTS,
    HAND_BACK_AFTER_REQUESTS,
    MANY_CLIENTS,
    MAX_MAIN_TLS_CONNECTIONS,
)
from tests.api import test_lifecycle as lifecycle
from tests.api.net.test_tls_accept import client_context, connect
from tests.api.serving import FRONTS, SLEEPS, Server, eventually, serving
from tests.cluster.processes import children_of
from tests.security.pki import create_pki

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from tests.api.serving import Client

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="front-end processes need Linux")

GET = b"GET /kv/a HTTP/1.1\r\nHost: h\r\n\r\n"
SLEEP = b"GET /kv/sleep-%s HTTP/1.1\r\nHost: h\r\n\r\n"
LIVE = b"GET /livez HTTP/1.1\r\nHost: h\r\n\r\n"
METRICS = b"GET /metrics HTTP/1.1\r\nHost: h\r\n\r\n"


def put(key: str, value: bytes) -> bytes:
    """Return a PUT request."""
    head = f"PUT /kv/{key} HTTP/1.1\r\nHost: h\r\nContent-Length: {len(value)}\r\n\r\n"
    return head.encode() + value


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    """A server for the tests that do not stop or damage it."""
    with serving(FRONTS) as running:
        yield running


def is_at_owner(server: Server, client: Client) -> bool:
    """Whether the main process holds this client's connection."""
    port = f":{client.sock.getsockname()[1]:04X} "
    lines = Path(f"/proc/{server.worker_pid}/net/tcp").read_text().splitlines()
    inode = next(line.split()[9] for line in lines if port in f"{line.split()[2]} ")
    names = Path(f"/proc/{server.worker_pid}/fd").iterdir()
    return f"socket:[{inode}]" in {str(name.readlink()) for name in names}


def test_what_is_not_for_single_keys_goes_to_the_owner_and_comes_back(server: Server) -> None:
    with server.client() as client:
        assert client.ask(put("a", b"1")).status == 200
        assert not is_at_owner(server, client)
        assert client.ask(LIVE).body == b"OK"
        assert is_at_owner(server, client)
        for _ in range(HAND_BACK_AFTER_REQUESTS + 1):
            assert client.ask(GET).body == b"1"
        assert not is_at_owner(server, client)


def test_who_is_alone_is_the_owners_until_others_ask_too() -> None:
    with serving({"TEST_FRONTS": "2"}) as server, ExitStack() as connected:
        client = connected.enter_context(server.client())
        assert client.ask(put("a", b"1")).status == 200
        assert is_at_owner(server, client)
        others = [connected.enter_context(server.client()) for _ in range(2 * MANY_CLIENTS)]

        def is_there_after(asking: list[Client]) -> bool:
            for each in asking:
                assert each.ask(GET).body == b"1"
            return is_at_owner(server, client)

        assert eventually(lambda: not is_there_after([client, *others]))
        assert eventually(lambda: is_there_after([client] * CHECK_EVERY_REQUESTS))


def test_the_owner_encrypts_few_connections(tmp_path: Path) -> None:
    """It cannot hand these back."""
    folder = create_pki(tmp_path / "s", "node1")
    environ = {"TEST_FRONTS": "2", "TEST_SECURE": str(folder / "node1")}
    with serving(environ) as server:

        def is_its(client: Client) -> bool:
            assert client.ask(GET).status == 404
            return is_at_owner(server, client)

        with ExitStack() as connected:

            def has_one_more() -> bool:
                client = connect(server, client_context(folder))
                if not is_its(client):
                    client.sock.close()
                    return False
                connected.enter_context(client)
                return True

            for _ in range(MAX_MAIN_TLS_CONNECTIONS):
                assert eventually(has_one_more)
            assert not has_one_more()
            connected.close()
            assert eventually(has_one_more)


def check_pipelining(client: Client) -> None:
    """Pipeline small and large requests for both kinds of process, and check the responses."""
    small, large = b"small", bytes(range(256)) * 500
    kinds = {put("p", small): b"OK", LIVE: b"OK", put("p", large): b"OK"}
    asked = [(GET.replace(b"/a", b"/p"), large)] * 12
    requests = [*kinds.items(), *asked, *kinds.items(), *asked[:3]]
    with sending(client, b"".join(each for each, _ in requests) * 3):
        for _ in range(3):
            for _, body in requests:
                answer = client.read()
                assert (answer.status, answer.body) == (200, body)


@contextmanager
def sending(client: Client, payload: bytes) -> Iterator[None]:
    """Make the client send this while it reads, in one thread: an SSLSocket is not thread-safe."""
    sock, left = client.sock, memoryview(payload)

    def receive() -> bytes:
        nonlocal left
        while True:
            with suppress(BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
                if left:
                    left = left[sock.send(left) :]
            with suppress(BlockingIOError, ssl.SSLWantReadError):
                return sock.recv(1 << 16)
            assert any(select([sock], [sock] if left else [], [], 10))

    sock.setblocking(False)
    client.receive = receive  # type: ignore[method-assign]
    yield
    del client.receive
    sock.settimeout(10)


def test_pipelined_requests_of_all_kinds_are_answered_in_order(server: Server) -> None:
    with server.client() as client:
        check_pipelining(client)


def test_encrypted_connections_are_served_alike(tmp_path: Path) -> None:
    folder = create_pki(tmp_path / "s", "node1")
    environ = FRONTS | {"TEST_SECURE": str(folder / "node1")}
    with serving(environ) as server, connect(server, client_context(folder)) as client:
        for _ in range(3):
            assert client.ask(put("a", b"1")).status == 200
            assert client.ask(LIVE).body == b"OK"
            for _ in range(HAND_BACK_AFTER_REQUESTS + 2):
                assert client.ask(GET).body == b"1"
        check_pipelining(client)
        with connect(server, client_context(folder)) as watcher:
            watcher.send(b"GET /watch?key=a HTTP/1.1\r\nHost: h\r\n\r\n")
            head = watcher.sock.recv(1 << 16)
            assert head.startswith(b"HTTP/1.1 200 OK\r\n")
            assert client.ask(put("a", b"2")).status == 200
            assert b'"value":"2"' in watcher.sock.recv(1 << 16)


def test_metrics_add_up_over_all_processes(server: Server) -> None:
    missing = GET.replace(b"/a", b"/not-there")

    def count() -> float:
        label = b'anchor_http_requests_total{route="/kv/{key}",status="404"} '
        return float((server.ask(METRICS).body + label + b"0").partition(label)[2].split()[0])

    before, clients = count(), [server.client() for _ in range(9)]
    for client in clients:
        assert client.ask(missing).status == 404
    assert count() == before + 9
    assert eventually(lambda: b"\nanchor_http_connections 10.0\n" in server.ask(METRICS).body)
    for client in clients:
        client.sock.close()


def test_a_front_process_that_dies_is_replaced() -> None:
    """Only its own clients lose their connections."""
    with serving(FRONTS) as server:
        owner, *fronts = children_of(server.process.pid)
        clients = [server.client() for _ in range(12)]
        for client in clients:
            client.ask(GET)
        with server.client() as passed_on:
            passed_on.ask(LIVE)
            os.kill(fronts[0], signal.SIGKILL)

            def is_replaced() -> bool:
                there = children_of(server.process.pid)
                return len(there) == 3 and fronts[0] not in there and there[0] == owner

            assert eventually(is_replaced, 20)
            assert passed_on.ask(LIVE).body == b"OK"  # the main process holds it
        assert server.ask(put("a", b"x")).status == 200
        for client in clients:
            client.sock.close()
        said = f"WARNING front-end process {fronts[0]} was terminated by SIGKILL; restarting it"
        assert server.log == [said]


@pytest.mark.parametrize("is_busy", [False, True])
def test_all_end_with_the_owner(is_busy: bool) -> None:  # noqa: FBT001 - a parameter
    with serving(FRONTS) as server, server.client() as client:
        owner, *fronts = children_of(server.process.pid)
        client.ask(GET)
        if is_busy:
            client.send(SLEEP % b"60")
            assert server.says(SLEEPS)
        os.kill(owner, signal.SIGKILL)
        assert server.wait() == 1
        assert not any(Path(f"/proc/{front}").exists() for front in fronts)


@pytest.mark.parametrize("line", [b"", b"Expect: 100-continue\r\n"])
def test_what_is_under_way_is_finished_before_a_stop(line: bytes) -> None:
    """In a frontend, and in the main process."""
    with serving(FRONTS) as server, server.client() as client, server.client() as idle:
        idle.ask(GET)
        client.send(SLEEP.replace(b"\r\n\r\n", b"\r\n" + line + b"\r\n") % b"1")
        assert server.says(SLEEPS)
        server.process.send_signal(signal.SIGTERM)
        answer = client.read()
        assert (answer.status, answer.headers["connection"]) == (404, "close")
        assert idle.at_end()
        assert server.wait() == 0


@pytest.mark.parametrize(
    "check",
    [
        lifecycle.test_ctrl_c_reaches_both_processes_and_ends_them_in_order,
        lifecycle.test_nobody_waits_for_who_waits_for_an_event,
        lifecycle.test_new_requests_on_old_connections_are_answered_while_stopping,
        lifecycle.test_a_failed_start_is_one_line,
        lifecycle.test_a_fatal_error_is_one_line,
        lifecycle.test_the_parent_stays_small,
    ],
)
def test_it_starts_and_stops_as_without(
    check: Callable[[], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in FRONTS.items():
        monkeypatch.setenv(name, value)
    check()
