"""TLS on the client port."""

from __future__ import annotations

import contextlib
import random
import shutil
import socket
import ssl
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from anchor.api.net.subscribers import DISCONNECT_POLL_SECONDS
from tests.api.net.clients import client_context, connect
from tests.support.api.serving import Server, serving, shut_down_writing
from tests.support.programs.debian import require_packages
from tests.support.security.pki import create_pki

pytestmark = pytest.mark.system

GET = b"GET /kv/a HTTP/1.1\r\nHost: h\r\n\r\n"
PUT = b"PUT /kv/a HTTP/1.1\r\nHost: h\r\nContent-Length: 1\r\n\r\nx"


@pytest.fixture(scope="module", name="directory")
def certificate_directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Create certificates for a node and a user."""
    return create_pki(tmp_path_factory.mktemp("secure") / "s", "node1", users=("bob",))


@pytest.fixture(scope="module", name="server")
def tls_server(directory: Path) -> Iterator[Server]:
    """Yield a server that accepts only TLS."""
    with serving({"TEST_SECURE": str(directory / "node1")}) as server:
        yield server


def test_the_index_page_shows_https_urls(server: Server, directory: Path) -> None:
    with connect(server, client_context(directory)) as client:
        page = client.exchange(b"GET / HTTP/1.1\r\nHost: localhost:1\r\n\r\n")
    assert b"curl https://localhost:1/kv/greeting" in page.body


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_fast_path_and_gunicorn_requests_share_a_tls_connection(
    server: Server, directory: Path, version: ssl.TLSVersion
) -> None:
    context = client_context(directory)
    context.minimum_version = context.maximum_version = version
    value = bytes(range(256)) * 4000
    with connect(server, context) as client:
        put = b"PUT /kv/a HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n%b"
        assert client.exchange(put % (len(value), value)).status == 200
        assert client.exchange(GET).body == value
        chunked = b"PUT /kv/a HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n"
        client.send(chunked)
        assert client.exchange(b"5\r\nhello\r\n0\r\n\r\n").status == 200
        assert client.exchange(GET + GET).body == b"hello"
        assert client.read().body == b"hello"
        assert client.exchange(b"GET /livez HTTP/1.0\r\n\r\n").status == 200
        assert client.at_end()


@pytest.mark.parametrize("target", [b"/kv/none?", b"/events?"])
def test_a_request_pipelined_behind_a_long_poll_is_served(
    server: Server, directory: Path, target: bytes
) -> None:
    """The server checks for a disconnect while it waits, which must not consume the request."""
    with connect(server, client_context(directory)) as client:
        client.send(
            b"GET %bwait=%f HTTP/1.1\r\nHost: h\r\n\r\n" % (target, DISCONNECT_POLL_SECONDS + 0.3)
        )
        time.sleep(0.3)  # so that the next request is still in the socket during the check
        client.send(b"GET /livez HTTP/1.1\r\nHost: h\r\n\r\n")
        client.read()
        assert client.read().body == b"OK"


def test_plain_http_gets_the_https_url_and_is_closed(server: Server) -> None:
    with server.client() as client:
        rejected = client.exchange(GET)
        assert rejected.status == 400
        assert rejected.body == b"this port speaks TLS: https://a.example:1\n"
        assert client.at_end()


def test_a_tls_client_on_a_plain_port_gets_an_http_error() -> None:
    """Go clients turn that into a clear message."""
    incoming, hello = ssl.MemoryBIO(), ssl.MemoryBIO()
    tls_client = ssl.create_default_context().wrap_bio(incoming, hello, server_hostname="localhost")
    with pytest.raises(ssl.SSLWantReadError):
        tls_client.do_handshake()
    with serving() as server, server.client() as client:
        rejected = client.exchange(hello.read())
        assert rejected.status == 400
        assert "serves plain HTTP" in str(rejected.problem["detail"])
        assert client.at_end()


def test_old_versions_and_weak_ciphers_are_rejected(server: Server, directory: Path) -> None:
    for version, ciphers in (("TLSv1_1", "ALL:@SECLEVEL=0"), ("TLSv1_2", "ECDHE-ECDSA-AES128-SHA")):
        context = client_context(directory)
        old = pytest.warns(DeprecationWarning, match="TLSv1_1 is deprecated")
        with old if version == "TLSv1_1" else contextlib.nullcontext():
            context.minimum_version = context.maximum_version = getattr(ssl.TLSVersion, version)
        context.set_ciphers(ciphers)
        with pytest.raises(ssl.SSLError), connect(server, context):
            pass


def test_sslscan_finds_no_weakness(server: Server) -> None:
    scanner = require_packages("bookworm", "sslscan") / "usr/bin/sslscan"
    report = subprocess.run(
        [scanner, "--xml=-", f"127.0.0.1:{server.port}"],
        capture_output=True, check=True, timeout=60,
    ).stdout  # fmt: skip
    root = ET.fromstring(report)  # noqa: S314 - our own scanner's output
    enabled = {each.get("version") for each in root.iter("protocol") if each.get("enabled") == "1"}
    assert enabled == {"1.2", "1.3"}
    strengths = {
        (each.get("sslversion"), each.get("strength")) for each in root.iter("cipher")
    }  # sslscan rates all TLS 1.3 ciphers "acceptable"
    assert strengths == {("TLSv1.2", "strong"), ("TLSv1.3", "acceptable")}
    assert {each.get("vulnerable") for each in root.iter("heartbleed")} == {"0"}
    assert {each.get("supported") for each in root.iter("renegotiation")} == {"0"}


def test_finite_field_groups_are_rejected(server: Server, directory: Path) -> None:
    """Such a handshake would cost 20 ms."""
    if shutil.which("openssl") is None:
        pytest.skip("needs openssl, because Python cannot request such a group")
    result = subprocess.run(
        ["openssl", "s_client", "-connect", f"127.0.0.1:{server.port}", "-groups", "ffdhe8192",
         "-CAfile", str(directory / "ca.crt")],
        input=b"", capture_output=True, check=False, timeout=60,
    )  # fmt: skip
    assert result.returncode != 0
    assert b"handshake failure" in result.stderr.lower()


def test_alpn_prefers_http_2_and_offers_http_1(server: Server, directory: Path) -> None:
    for offered, chosen in ((["http/1.1", "h2"], "h2"), (["http/1.1"], "http/1.1"), ([], None)):
        context = client_context(directory)
        if offered:
            context.set_alpn_protocols(offered)
        with connect(server, context) as client:
            assert isinstance(client.sock, ssl.SSLSocket)
            assert client.sock.selected_alpn_protocol() == chosen


def test_a_client_certificate_is_optional_but_must_be_from_the_ca(
    server: Server, directory: Path, tmp_path: Path
) -> None:
    context = client_context(directory)
    context.load_cert_chain(directory / "user-bob/client.crt", directory / "user-bob/client.key")
    with connect(server, context) as client:
        assert client.exchange(PUT).status == 200
        assert client.exchange(GET).status == 200
    untrusted = create_pki(tmp_path / "other", "node1", users=("bob",)) / "user-bob"
    context = client_context(directory)
    context.load_cert_chain(untrusted / "client.crt", untrusted / "client.key")
    with pytest.raises(OSError), connect(server, context) as client:  # noqa: PT011 - TLS 1.3 reports it after the handshake
        client.exchange(GET)


def test_a_permissive_port_accepts_tls_and_plain_http(directory: Path) -> None:
    environ = {"TEST_SECURE": str(directory / "node1"), "TEST_PERMISSIVE": "1"}
    with serving(environ) as server:
        with connect(server, client_context(directory)) as client:
            assert client.exchange(GET).status == 404
        with server.client() as client:
            assert client.exchange(GET).status == 404


def test_garbage_during_or_after_a_handshake_does_not_affect_others(
    server: Server, directory: Path
) -> None:
    rng = random.Random(3)
    with connect(server, client_context(directory)) as healthy:
        for _ in range(100):
            with server.client() as client:
                client.send(b"\x16" + rng.randbytes(rng.choice([1, 5, 200, 3000])))
                shut_down_writing(client.sock)
                with contextlib.suppress(ConnectionResetError):
                    while client.sock.recv(1 << 16):
                        pass
            with connect(server, client_context(directory)) as client:
                raw = socket.socket(fileno=client.sock.detach())
                with raw, contextlib.suppress(OSError):
                    raw.sendall(b"\x17\x03\x03\x00\x30" + rng.randbytes(rng.choice([20, 48, 200])))
        assert healthy.exchange(GET).status
    assert not [line for line in server.log if "unexpected" in line]


def test_stalled_handshakes_time_out_and_do_not_affect_others(
    server: Server, directory: Path
) -> None:
    with connect(server, client_context(directory)) as healthy, contextlib.ExitStack() as stack:
        started_at = time.monotonic()
        silent = [stack.enter_context(server.client(timeout_seconds=30)) for _ in range(200)]
        for client in silent[::2]:
            client.send(b"\x16\x03\x01\x02\x00\x01")
        assert healthy.exchange(GET).status
        for client in silent:
            with contextlib.suppress(ConnectionResetError):
                assert client.at_end()
        assert time.monotonic() - started_at >= 4  # not at once: the link may be slow
        assert healthy.exchange(GET).status
        assert isinstance(healthy.sock, socket.socket)
