"""A server with frontend processes: hand-offs, balancing, restarts and shutdown."""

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
from tests.api.net.clients import client_context, connect
from tests.api.server import test_lifecycle as lifecycle
from tests.api.serving import FRONTEND_ENVIRON, SLEEPS, Server, serving
from tests.cluster.processes import children_of
from tests.security.pki import create_pki
from tests.waiting import eventually

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from tests.api.serving import Client

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="frontend processes need Linux")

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
    with serving(FRONTEND_ENVIRON) as running:
        yield running


def is_in_main_process(server: Server, client: Client) -> bool:
    """Whether the main process holds this client's connection."""
    port = f":{client.sock.getsockname()[1]:04X} "
    lines = Path(f"/proc/{server.worker_pid}/net/tcp").read_text().splitlines()
    inode = next(line.split()[9] for line in lines if port in f"{line.split()[2]} ")
    names = Path(f"/proc/{server.worker_pid}/fd").iterdir()
    return f"socket:[{inode}]" in {str(name.readlink()) for name in names}


def test_a_connection_is_handed_off_for_other_routes_and_handed_back(server: Server) -> None:
    with server.client() as client:
        assert client.exchange(put("a", b"1")).status == 200
        assert not is_in_main_process(server, client)
        assert client.exchange(LIVE).body == b"OK"
        assert is_in_main_process(server, client)
        for _ in range(HAND_BACK_AFTER_REQUESTS + 1):
            assert client.exchange(GET).body == b"1"
        assert not is_in_main_process(server, client)


def test_the_main_process_serves_a_client_only_while_few_are_active() -> None:
    with serving({"TEST_FRONTS": "2"}) as server, ExitStack() as connected:
        client = connected.enter_context(server.client())
        assert client.exchange(put("a", b"1")).status == 200
        assert is_in_main_process(server, client)
        others = [connected.enter_context(server.client()) for _ in range(2 * MANY_CLIENTS)]

        def is_in_main_after(active: list[Client]) -> bool:
            for each in active:
                assert each.exchange(GET).body == b"1"
            return is_in_main_process(server, client)

        eventually("x", lambda: not is_in_main_after([client, *others]))
        eventually("x", lambda: is_in_main_after([client] * CHECK_EVERY_REQUESTS))


def test_the_main_process_terminates_tls_for_few_connections(tmp_path: Path) -> None:
    """It cannot hand these back."""
    directory = create_pki(tmp_path / "s", "node1")
    environ = {"TEST_FRONTS": "2", "TEST_SECURE": str(directory / "node1")}
    with serving(environ) as server:

        def is_in_main(client: Client) -> bool:
            assert client.exchange(GET).status == 404
            return is_in_main_process(server, client)

        with ExitStack() as connected:

            def main_takes_another() -> bool:
                client = connect(server, client_context(directory))
                if not is_in_main(client):
                    client.sock.close()
                    return False
                connected.enter_context(client)
                return True

            for _ in range(MAX_MAIN_TLS_CONNECTIONS):
                eventually("x", main_takes_another)
            assert not main_takes_another()
            connected.close()
            eventually("x", main_takes_another)


def check_pipelining(client: Client) -> None:
    """Pipeline small and large requests for both kinds of process, and check the responses."""
    small, large = b"small", bytes(range(256)) * 500
    bodies = {put("p", small): b"OK", LIVE: b"OK", put("p", large): b"OK"}
    reads = [(GET.replace(b"/a", b"/p"), large)] * 12
    requests = [*bodies.items(), *reads, *bodies.items(), *reads[:3]]
    with sending(client, b"".join(each for each, _ in requests) * 3):
        for _ in range(3):
            for _, body in requests:
                response = client.read()
                assert (response.status, response.body) == (200, body)


@contextmanager
def sending(client: Client, payload: bytes) -> Iterator[None]:
    """Make the client send this while it reads, in one thread: an SSLSocket is not thread-safe."""
    sock, unsent = client.sock, memoryview(payload)

    def receive() -> bytes:
        nonlocal unsent
        while True:
            with suppress(BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
                if unsent:
                    unsent = unsent[sock.send(unsent) :]
            with suppress(BlockingIOError, ssl.SSLWantReadError):
                return sock.recv(1 << 16)
            assert any(select([sock], [sock] if unsent else [], [], 10))

    sock.setblocking(False)
    client.receive = receive  # type: ignore[method-assign]
    yield
    del client.receive
    sock.settimeout(10)


def test_pipelined_responses_keep_their_order_across_processes(server: Server) -> None:
    with server.client() as client:
        check_pipelining(client)


def test_tls_connections_are_relayed_and_handed_back(tmp_path: Path) -> None:
    directory = create_pki(tmp_path / "s", "node1")
    environ = FRONTEND_ENVIRON | {"TEST_SECURE": str(directory / "node1")}
    with serving(environ) as server, connect(server, client_context(directory)) as client:
        for _ in range(3):
            assert client.exchange(put("a", b"1")).status == 200
            assert client.exchange(LIVE).body == b"OK"
            for _ in range(HAND_BACK_AFTER_REQUESTS + 2):
                assert client.exchange(GET).body == b"1"
        check_pipelining(client)
        with connect(server, client_context(directory)) as watcher:
            watcher.send(b"GET /watch?key=a HTTP/1.1\r\nHost: h\r\n\r\n")
            head = watcher.sock.recv(1 << 16)
            assert head.startswith(b"HTTP/1.1 200 OK\r\n")
            assert client.exchange(put("a", b"2")).status == 200
            assert b'"value":"2"' in watcher.sock.recv(1 << 16)


def test_metrics_add_up_over_all_processes(server: Server) -> None:
    missing = GET.replace(b"/a", b"/not-there")

    def count() -> float:
        label = b'anchor_http_requests_total{route="/kv/{key}",status="404"} '
        return float((server.exchange(METRICS).body + label + b"0").partition(label)[2].split()[0])

    before, clients = count(), [server.client() for _ in range(9)]
    for client in clients:
        assert client.exchange(missing).status == 404
    assert count() == before + 9
    eventually("x", lambda: b"\nanchor_http_connections 10.0\n" in server.exchange(METRICS).body)
    for client in clients:
        client.sock.close()


def test_a_killed_frontend_is_restarted() -> None:
    """Only its own clients lose their connections."""
    with serving(FRONTEND_ENVIRON) as server:
        main_pid, *frontends = children_of(server.process.pid)
        clients = [server.client() for _ in range(12)]
        for client in clients:
            client.exchange(GET)
        with server.client() as handed_off:
            handed_off.exchange(LIVE)
            os.kill(frontends[0], signal.SIGKILL)

            def is_replaced() -> bool:
                pids = children_of(server.process.pid)
                return len(pids) == 3 and frontends[0] not in pids and pids[0] == main_pid

            eventually("x", is_replaced, 20)
            assert handed_off.exchange(LIVE).body == b"OK"  # the main process holds it
        assert server.exchange(put("a", b"x")).status == 200
        for client in clients:
            client.sock.close()
        warning = (
            f"WARNING frontend process {frontends[0]} was terminated by SIGKILL; restarting it"
        )
        assert server.log == [warning]


@pytest.mark.parametrize("is_busy", [False, True])
def test_all_processes_exit_when_the_main_process_is_killed(is_busy: bool) -> None:  # noqa: FBT001 - a parameter
    with serving(FRONTEND_ENVIRON) as server, server.client() as client:
        main_pid, *frontends = children_of(server.process.pid)
        client.exchange(GET)
        if is_busy:
            client.send(SLEEP % b"60")
            assert server.wait_for_log(SLEEPS)
        os.kill(main_pid, signal.SIGKILL)
        assert server.wait() == 1
        assert not any(Path(f"/proc/{frontend}").exists() for frontend in frontends)


@pytest.mark.parametrize("line", [b"", b"Expect: 100-continue\r\n"])
def test_pending_requests_finish_before_a_shutdown(line: bytes) -> None:
    """In a frontend, and in the main process."""
    with serving(FRONTEND_ENVIRON) as server, server.client() as client, server.client() as idle:
        idle.exchange(GET)
        client.send(SLEEP.replace(b"\r\n\r\n", b"\r\n" + line + b"\r\n") % b"1")
        assert server.wait_for_log(SLEEPS)
        server.process.send_signal(signal.SIGTERM)
        response = client.read()
        assert (response.status, response.headers["connection"]) == (404, "close")
        assert idle.at_end()
        assert server.wait() == 0


@pytest.mark.parametrize(
    "check",
    [
        lifecycle.test_ctrl_c_shuts_both_processes_down_gracefully,
        lifecycle.test_a_long_poll_does_not_delay_the_shutdown,
        lifecycle.test_open_connections_get_one_more_response_during_the_shutdown,
        lifecycle.test_a_failed_start_logs_one_line,
        lifecycle.test_a_fatal_error_logs_one_line,
        lifecycle.test_the_parent_stays_small,
    ],
)
def test_start_and_shutdown_work_as_without_frontends(
    check: Callable[[], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in FRONTEND_ENVIRON.items():
        monkeypatch.setenv(name, value)
    check()
