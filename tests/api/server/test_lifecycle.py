"""Start-up, shutdown and crashes of the parent and the worker."""

from __future__ import annotations

import os
import signal
import socket
import sys
import tempfile
import threading
import time
from pathlib import Path

import pytest

from anchor.api.server.application import temporary_directory
from tests.support.api.serving import SLEEPS, Response, Server, UnforkedServer, serving
from tests.support.cluster.processes import wait_until_gone
from tests.support.stopwatch import Stopwatch
from tests.support.waiting import eventually

GET = b"GET /kv/none HTTP/1.1\r\nHost: h\r\n\r\n"
SLEEP = b"GET /kv/sleep-%s HTTP/1.1\r\nHost: h\r\n\r\n"

STOPS = "shutdown requested"
STOPPED = [f"INFO {STOPS}", "INFO the store stops"]

pytestmark = [pytest.mark.system, pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")]


def port_is_free(port: int) -> bool:
    """Return whether a server could bind the port now."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
        return True


@pytest.mark.parametrize(
    "stop_signal", [signal.SIGTERM, signal.SIGINT, signal.SIGQUIT, signal.SIGHUP]
)
def test_a_stop_signal_shuts_down_gracefully(stop_signal: signal.Signals) -> None:
    with serving() as server:
        assert server.exchange(GET).status == 404
        with Stopwatch() as watch:
            assert server.stop(stop_signal) == 0
        assert watch.seconds < 2
        assert server.log == STOPPED
        assert port_is_free(server.port)


def test_ctrl_c_shuts_both_processes_down_gracefully() -> None:
    """A terminal sends SIGINT to the whole group."""
    with serving() as server:
        server.exchange(GET)
        os.killpg(server.process.pid, signal.SIGINT)
        assert server.wait() == 0
        assert server.log == STOPPED


@pytest.mark.parametrize("line", [b"", b"Expect: 100-continue\r\n"])
def test_pending_requests_finish_before_the_shutdown(line: bytes) -> None:
    """With both parsers. The response announces that the connection closes."""
    with serving() as server, server.client() as client, server.client() as idle:
        idle.exchange(GET)
        client.send(SLEEP.replace(b"\r\n\r\n", b"\r\n" + line + b"\r\n") % b"1")
        assert server.wait_for_log(SLEEPS)
        with Stopwatch() as watch:
            server.process.send_signal(signal.SIGTERM)
            response = client.read()
            assert (response.status, response.headers["connection"]) == (404, "close")
            assert client.at_end()
            assert idle.at_end()
            assert server.wait() == 0
        assert watch.seconds < 2


def test_a_long_poll_does_not_delay_the_shutdown() -> None:
    with serving() as server, server.client() as listener:
        since = listener.exchange(b"GET /events HTTP/1.1\r\nHost: h\r\n\r\n").problem["next"]
        listener.send(b"GET /events?wait=60&since=%d HTTP/1.1\r\nHost: h\r\n\r\n" % since)
        busy = b"anchor_http_event_listeners 1.0"
        metrics = b"GET /metrics HTTP/1.1\r\nHost: h\r\n\r\n"
        eventually("the poll has arrived", lambda: busy in server.exchange(metrics).body)
        server.process.send_signal(signal.SIGTERM)
        response = listener.read()
        assert (response.status, response.headers["connection"]) == (200, "close")
        assert response.problem["events"] == []
        assert server.wait() == 0


def test_open_connections_get_one_more_response_during_the_shutdown() -> None:
    with serving() as server, server.client() as client, server.client() as busy:
        client.exchange(GET)
        busy.send(SLEEP % b"1.5")
        assert server.wait_for_log(SLEEPS)
        server.process.send_signal(signal.SIGTERM)
        assert server.wait_for_log(STOPS)
        response = client.exchange(GET)
        assert (response.status, response.headers["connection"]) == (404, "close")
        assert busy.read().status == 404
        assert server.wait() == 0


def test_a_hung_request_delays_the_shutdown_by_at_most_5_seconds() -> None:
    with serving() as server, server.client() as client:
        client.send(SLEEP % b"60")
        assert server.wait_for_log(SLEEPS)
        started_at = time.monotonic()
        with Stopwatch() as watch:
            assert server.stop() == 0
        assert time.monotonic() - started_at > 3
        assert watch.seconds < 5


def test_ipv6_works_with_both_parsers() -> None:
    with serving({"TEST_HOST": "::1"}) as server:
        assert server.exchange(GET).status == 404
        assert server.exchange(b"GET /status HTTP/1.1\r\nHost: [::1]:80\r\n\r\n").status == 200


def test_a_failed_start_logs_one_line() -> None:
    """There is no traceback and no retry, and the status is 1."""
    server = Server({"TEST_START_ERROR": "the directory belongs to another node"})
    assert server.wait() == 1
    assert server.log == ["CRITICAL the directory belongs to another node"]
    assert port_is_free(server.port)


def test_a_fatal_error_logs_one_line() -> None:
    """Both processes exit with status 1."""
    with serving() as server, server.client() as client:
        client.send(b"GET /kv/fatal HTTP/1.1\r\nHost: h\r\n\r\n")
        assert server.wait() == 1
        assert server.log == ["CRITICAL the disk failed"]


def test_the_parent_exits_when_the_worker_is_killed() -> None:
    """The service manager must see the failure and decide about a restart."""
    with serving() as server:
        worker = server.worker_pid
        os.kill(worker, signal.SIGKILL)
        assert server.wait() == 1
        assert server.log == [
            f"CRITICAL the node's process {worker} was terminated by SIGKILL; stopping"
        ]


def test_the_worker_exits_when_the_parent_is_killed() -> None:
    with serving() as server, server.client() as client:
        client.exchange(GET)
        worker = server.worker_pid
        os.kill(server.process.pid, signal.SIGKILL)
        server.process.wait()  # ``server.wait`` would also wait for the worker to close its pipes
        with Stopwatch() as watch:
            wait_until_gone([worker])
        assert watch.seconds < 1
        assert port_is_free(server.port)


@pytest.mark.parametrize(
    "ignored", [signal.SIGTTIN, signal.SIGTTOU, signal.SIGUSR1, signal.SIGUSR2, signal.SIGWINCH]
)
def test_there_is_never_a_second_worker(ignored: signal.Signals) -> None:
    """Gunicorn's signals for scaling and reloading have no effect."""
    with serving() as server:
        worker = server.worker_pid
        server.process.send_signal(ignored)
        time.sleep(0.3)
        assert server.worker_pid == worker
        assert server.exchange(GET).status == 404
        assert server.stop() == 0
        assert server.log == STOPPED


def test_a_pause_of_the_server_does_not_time_clients_out() -> None:
    with serving(idle_timeout=1, head_timeout=1) as server, server.client() as client:
        client.send(b"GET /kv/none HTTP/1.1\r\n")
        time.sleep(0.2)
        os.killpg(server.process.pid, signal.SIGSTOP)
        time.sleep(2.5)
        os.killpg(server.process.pid, signal.SIGCONT)
        assert client.exchange(b"Host: h\r\n\r\n").status == 404


def test_no_response_is_truncated_by_a_shutdown_under_load() -> None:
    truncated: list[Exception] = []
    responses: list[Response] = []

    def send_requests(server: Server) -> None:
        try:
            with server.client() as client:
                while True:
                    responses.append(client.exchange(GET))
        except EOFError as error:
            if "b''" not in str(error):
                truncated.append(error)
        except OSError:
            pass

    with serving() as server:
        crowd = [threading.Thread(target=send_requests, args=(server,)) for _ in range(8)]
        for thread in crowd:
            thread.start()
        eventually("the load has started", lambda: len(responses) > 200)
        assert server.stop() == 0
        for thread in crowd:
            thread.join()
    assert not truncated
    # A client that was between two requests when the node stopped gets a complete refusal.
    refused = [response for response in responses if response.status != 404]
    assert len(refused) <= len(crowd)
    for response in refused:
        assert (response.status, response.headers["connection"]) == (503, "close")
        assert b"the node is stopping" in response.body


def test_the_parent_stays_small() -> None:
    """It loads no library, and holds no socket."""
    with serving(kind=UnforkedServer) as server:
        server.exchange(GET)
        parent = Path(f"/proc/{server.process.pid}")
        eventually("the parent runs", lambda: b"supervisor" in (parent / "cmdline").read_bytes())
        assert "site-packages" not in (parent / "maps").read_text()
        assert not [each for each in (parent / "fd").iterdir() if each.is_socket()]


def test_a_worker_that_does_not_stop_is_killed() -> None:
    with serving() as server:
        server.exchange(GET)
        worker = server.worker_pid
        os.kill(worker, signal.SIGSTOP)
        assert server.stop() == 0
        wait_until_gone([worker])


def test_a_hangup_of_the_terminal_shuts_down_gracefully() -> None:
    """A shell sends SIGHUP to the whole group."""
    with serving() as server:
        server.exchange(GET)
        os.killpg(server.process.pid, signal.SIGHUP)
        assert server.wait() == 0
        assert server.log == STOPPED


def test_a_hangup_has_no_effect_after_nohup() -> None:
    previous = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        with serving(kind=UnforkedServer) as server:
            server.exchange(GET)
            os.killpg(server.process.pid, signal.SIGHUP)
            assert server.exchange(SLEEP % b"0.5").status == 404
            assert not [line for line in server.log if STOPS in line]
    finally:
        signal.signal(signal.SIGHUP, previous)


def test_file_descriptors_do_not_leak() -> None:
    """However the connections are closed."""
    with serving(head_timeout=0.3, idle_timeout=0.3) as server:
        open_files = Path(f"/proc/{server.worker_pid}/fd")
        time.sleep(0.2)
        before = len(list(open_files.iterdir()))
        crowd = [server.client() for _ in range(40)]
        for number, client in enumerate(crowd):
            client.send([GET, b"", b"nonsense\r\n\r\n", GET[:9]][number % 4])
        time.sleep(0.2)
        for client in crowd[::2]:
            client.sock.close()
        with Stopwatch() as watch:
            eventually("the files are closed", lambda: len(list(open_files.iterdir())) <= before)
        assert watch.seconds < 6
        for client in crowd:
            client.sock.close()


def test_the_data_directory_is_the_last_resort_for_temporary_files(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A container may have a read-only root and no /dev/shm."""
    assert temporary_directory("/data") == "/dev/shm"  # noqa: S108 - only compared
    monkeypatch.setattr(os, "access", lambda *_: False)
    monkeypatch.setattr(tempfile, "gettempdir", lambda: "/tmp")  # noqa: S108 - the same
    assert temporary_directory("/data") == "/tmp"  # noqa: S108 - the same

    def no_temporary_directory() -> str:
        raise FileNotFoundError

    monkeypatch.setattr(tempfile, "gettempdir", no_temporary_directory)
    assert temporary_directory("/data") == "/data"
