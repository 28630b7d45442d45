"""The checks of ``register``, against real sockets and processes."""

from __future__ import annotations

import contextlib
import os
import socket
import ssl
import subprocess
import threading
from pathlib import Path

import pytest

from anchor.agent.runner.checks import CheckError, Health, check_of
from anchor.agent.runner.command import Command
from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import RunSubcommand, UsageErrors
from anchor.conventions.instances import new_instance
from tests.support.cluster.processes import wait_until_gone
from tests.support.ports import free_ports
from tests.support.waiting import eventually

LONG = 60.0
HINTS = b"HTTP/1.1 103 Early Hints\r\nLink: </a.css>; rel=preload\r\n\r\n"
OK = b"HTTP/1.1 200 OK\r\n"


def parse(*words):
    return parse_command_line(["register", *words], {}, "anchor")


def check(text, address="127.0.0.1:1"):
    plan = parse("web", address, "--check", text)
    assert isinstance(plan, RunSubcommand), plan
    instance = new_instance("web", address, {})
    return check_of(plan.options["check"], Command((), {}), (instance.host, instance.port))


def reason_of(attempt, seconds=LONG):
    try:
        attempt(seconds)
    except CheckError as error:
        return str(error)
    return ""


@contextlib.contextmanager
def serving(response, repeated=b"", pause_seconds=0.0, tls=None, port=0):
    """Yield the port of a server that responds once, and a list that gets the request."""
    requests, stopped = [], threading.Event()

    def serve():
        with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
            sock = stack.enter_context(listener.accept()[0])
            sock = stack.enter_context(tls.wrap_socket(sock, server_side=True)) if tls else sock
            requests.append(sock.recv(65536))
            sock.sendall(response)
            while repeated and not stopped.wait(pause_seconds):
                sock.sendall(repeated)

    with socket.create_server(("127.0.0.1", port)) as listener:
        listener.settimeout(LONG)
        thread = threading.Thread(target=serve)
        thread.start()
        try:
            yield listener.getsockname()[1], requests
        finally:
            stopped.set()
            thread.join()


@pytest.mark.parametrize(
    ("words", "message"),
    [
        *((("--check", each), "must be an http:// or https:// URL") for each in
          ("htp://x", "tcp://h:1", "tcp:80", "TCP", "http", "http:/h", "h:80/a", "[::1]:80", "")),
        *((("--check", each), "not a valid URL") for each in
          ("http://", "http://u:secret@h:x/", "http://::1/", "http://a..b/", "http://h/ x")),
        (("--check", "/health"), "write http://HOST:PORT/health"),
        (("--rise", "2"), "requires --check"),
        (("--meta", "a=1", "--meta", "b"), "--meta b: must be NAME=VALUE"),
        (("--meta", "a=1", "--meta", "a=2"), "two different values"),
        (("--meta", "a=1\n2"), "one line"),
        (("./server",), "usage"),
    ],
)  # fmt: skip
def test_a_typing_error_is_a_usage_error(words, message):
    plan = parse("web", "127.0.0.1:1", *words)
    assert isinstance(plan, UsageErrors)
    assert message in plan.lines[0]
    assert "secret" not in plan.lines[0]


def test_commas_and_quotes_stay_in_their_values():
    plan = parse("web", "h:1", "--meta=dn=a=1,b=2", "--meta", "z=", "--check", '"a b" "c"')
    assert plan.options == {"meta": (("dn", "a=1,b=2"), ("z", "")), "check": '"a b" "c"'}


@pytest.mark.parametrize(
    ("results", "states"),
    [("--+", "--+"), ("+--+--+", "+++++++"), ("+---+-++", "+++----+"), ("+---++--", "+++--+++")],
)
def test_only_results_in_a_row_change_the_state_after_the_first_success(results, states):
    health = Health(rise=2, fall=3)
    for result, state in zip(results, states, strict=True):
        health.record(is_success=result == "+")
        assert health.is_healthy == (state == "+")


@pytest.mark.parametrize(
    ("response", "repeated", "reason"),
    [
        (b"HTTP/1.0 204 No Content\r\n\r\n", b"", ""),
        (OK + b"\r\n", b"endless" * 999, ""),
        (b"HTTP/1.1 503 secret\r\n\r\nsecret", b"", "got status 503"),
        (b"HTTP/1.1 302 x\r\nLocation: /a\r\n\r\n", b"", "got status 302, and follows no redirect"),
        (b"-ERR secret\r\n", b"", "got no valid HTTP response"),
        (OK, b"", "got no valid HTTP response"),
        (OK, b"Endless: head\r\n", "got no valid HTTP response"),
        (b"", b"", "failed: the connection was closed"),
        (2 * HINTS + OK + b"\r\n", b"", ""),
        (HINTS + b"HTTP/1.1 503 x\r\n\r\n", b"", "got status 503"),
        (HINTS, b"", "failed: the connection was closed"),
    ],
    ids=range(11),
)
def test_only_a_2xx_response_is_healthy(response, repeated, reason):
    with serving(response, repeated) as (port, _):
        found = reason_of(check(f"http://127.0.0.1:{port}/?key=secret"))
    assert found == (reason and f"the HTTP check {reason}")


@pytest.mark.parametrize("start", [b"", OK + b"X: ", OK + b"\r\n"], ids=["status", "head", "body"])
def test_a_trickling_response_ends_at_the_time_limit(start):
    with serving(start, b"x", 0.01) as (port, _):
        assert "took more than 0.2 s" in reason_of(check(f"http://127.0.0.1:{port}"), 0.2)


@pytest.mark.parametrize("text", ["tcp", "http://slow.test/"])
def test_a_hanging_lookup_ends_at_the_time_limit_and_threads_do_not_pile_up(monkeypatch, text):
    lookups, released = [], threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: released.wait(lookups.append(1)))
    try:
        for _ in range(5):
            assert "took more than" in reason_of(check(text, "slow.test:1"), 0.01)
        assert eventually("the lookup has started", lambda: lookups) == [1]
    finally:
        released.set()


def test_the_request_has_the_credentials_of_the_url_and_none_of_anchor(monkeypatch):
    with serving(OK + b"\r\n") as (port, requests):
        monkeypatch.setenv("ANCHOR_TOKEN", "secret")
        monkeypatch.setenv("http_proxy", f"http://127.0.0.1:{port}")  # would get the whole URL
        check(f"HTTP://me:p%40ss@127.0.0.1:{port}/é%20?a=b#c")(LONG)
    assert requests[0].decode().splitlines() == [
        "GET /%C3%A9%20?a=b HTTP/1.1", f"Host: 127.0.0.1:{port}", "User-Agent: anchor-check",
        "Accept: */*", "Connection: close", "Authorization: Basic bWU6cEBzcw==", "",
    ]  # fmt: skip


@pytest.mark.system
def test_https_trusts_ssl_cert_file_and_uses_no_certificate_of_anchor(tmp_path, monkeypatch):
    pem = str(tmp_path / "both.pem")
    request = "openssl req -x509 -nodes -newkey ed25519 -subj /CN=a -addext"
    words = [*request.split(), "subjectAltName=IP:127.0.0.1", "-keyout", "-"]

    def renew():
        Path(pem).write_bytes(subprocess.run(words, check=True, capture_output=True).stdout)
        tls.load_cert_chain(pem)

    def attempt(host="127.0.0.1"):
        with serving(OK + b"\r\nno close_notify", tls=tls, port=port):
            return reason_of(checks[host])

    (port,) = free_ports(1)
    checks = {host: check(f"https://{host}:{port}/") for host in ("127.0.0.1", "localhost")}
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    renew()
    monkeypatch.setenv("ANCHOR_CA", pem)
    monkeypatch.setenv("ANCHOR_CERT", pem)
    assert "SSL_CERT_FILE" in attempt()
    monkeypatch.setenv("SSL_CERT_FILE", pem)
    assert attempt() == ""
    assert "not valid for 'localhost'" in attempt("localhost")
    assert attempt() == ""
    renew()
    assert "" in {attempt(), attempt()}
    tls.load_verify_locations(pem)
    tls.verify_mode = ssl.CERT_REQUIRED
    assert "the HTTP check failed" in attempt()


@pytest.mark.parametrize("host", ["127.0.0.1", "[::1]"])
def test_tcp_connects_to_the_address(host):
    with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as listener:
        try:
            listener.bind((host.strip("[]"), 0))
        except OSError:
            pytest.skip("the host has no IPv6")
        attempt = check("tcp", f"{host}:{listener.getsockname()[1]}")
        assert reason_of(attempt) == "the TCP check failed: Connection refused"
        listener.listen()
        assert reason_of(attempt) == ""


@pytest.mark.system
@pytest.mark.parametrize(
    ("script", "reason", "output"),
    [
        ("echo secret; echo b >&2; exit 3", "exited with 3", "secret b"),
        ("no-such-program 2>&-", "exited with 127 (command not found)", ""),
        ("head -c 9999999 /dev/zero; kill -9 $$", "was killed by SIGKILL", "\0" * 300),
    ],
    ids=range(3),
)
def test_the_output_of_a_command_is_bounded_and_not_in_the_reason(script, reason, output):
    with pytest.raises(CheckError) as failure:
        check(script)(LONG)
    assert (str(failure.value), failure.value.output) == (f"the check command {reason}", output)


@pytest.mark.system
@pytest.mark.parametrize("end", ["true", "yes"])
def test_no_process_of_a_command_survives_its_exit_or_the_time_limit(tmp_path, end):
    pids = tmp_path / "pids"
    attempt = check(f"trap '' TERM; setsid sleep 999 & echo $$ $! >> {pids}; {end}")
    if end == "true":
        attempt(LONG)
    while not (pids.exists() and pids.read_text()):
        assert reason_of(attempt, 0.5) == "the check command took more than 0.5 s"
    wait_until_gone([*map(int, pids.read_text().split())])
    for pid in pids.read_text().split():
        eventually("it is reaped", lambda pid=pid: not os.access(f"/proc/{pid}", os.F_OK))
