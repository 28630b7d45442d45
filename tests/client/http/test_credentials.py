"""The client's TLS settings, credentials and their error messages."""

from __future__ import annotations

import os
import socket
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from anchor.client import BadCredentials, Client, ClientError, Refused, Unreachable
from anchor.client.http.connections import NotSent, exchange_error
from anchor.client.http.credentials import find_credentials
from anchor.security import names, pki_directory
from tests.support.api.serving import Server, serving
from tests.support.client.fakes import error_of
from tests.support.security.pki import create_pki

pytestmark = pytest.mark.system


@pytest.fixture(scope="module", name="directory")
def certificate_directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Create certificates for a node and a user."""
    return create_pki(tmp_path_factory.mktemp("secure") / "s", "node1", users=("bob",))


@pytest.fixture(scope="module", name="server")
def tls_server(directory: Path) -> Iterator[Server]:
    """A server that accepts only TLS."""
    with serving({"TEST_SECURE": str(directory / "node1")}) as server:
        yield server


@pytest.fixture(scope="module", name="plain")
def plain_server() -> Iterator[Server]:
    """A server without TLS."""
    with serving() as server:
        yield server


@pytest.fixture(autouse=True)
def alone(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Isolate the test from the user's default credentials directory."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "configuration"))


def test_large_values_status_and_watch_work_over_tls(server: Server, directory: Path) -> None:
    value = os.urandom(1_000_000)
    with Client(f"https://localhost:{server.port}", ca=directory / "ca.crt") as client:
        client.put("large", value)
        assert client.get("large") == value
        assert client.status()["node_id"]
        with closing(client.watch("k")) as watch:
            client.put("k", b"1")
            assert next(watch).value == b"1"


def test_ca_argument_or_variable_enables_tls_without_a_scheme(
    server: Server,
    directory: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    endpoint = f"127.0.0.1:{server.port}"
    with Client(endpoint, ca=str(directory / "ca.crt")) as client:
        assert client.endpoints == (f"https://{endpoint}",)
        client.put("k", b"2")
        assert client.status(endpoint)["node_id"]
    monkeypatch.setenv("ANCHOR_CA", str(directory / "ca.crt"))
    with Client(endpoint) as client:
        assert client.get("k") == b"2"


def test_default_directory_is_used_and_local_plaintext_still_works(
    server: Server, plain: Server, directory: Path
) -> None:
    names.set_default_directory(directory, os.environ)
    for node in (server, plain):
        with Client(f"localhost:{node.port}") as client:
            client.put("k", b"3")
            assert client.get("k") == b"3"
    with Client(f"https://localhost:{server.port}") as client:
        assert client.get("k") == b"3"
    assert "does not use TLS" in error_of(Client(f"https://localhost:{plain.port}"))


def test_each_tls_failure_has_a_one_line_hint(
    server: Server, plain: Server, directory: Path, tmp_path: Path
) -> None:
    ca = directory / "ca.crt"
    endpoint = f"localhost:{server.port}"
    assert "this port speaks TLS: https://" in error_of(Client(endpoint))
    plain_endpoint = f"localhost:{plain.port}"
    expected = (
        f"https://{plain_endpoint} does not use TLS; connect to http://{plain_endpoint} instead"
    )
    assert error_of(Client(plain_endpoint, ca=ca)) == expected
    other = create_pki(tmp_path / "other", "node1") / "ca.crt"
    assert f"is not signed by the CA in {other}" in error_of(Client(endpoint, ca=other))
    assert "--ca or ANCHOR_CA" in error_of(Client(f"https://{endpoint}"))
    with serving({"TEST_SECURE": str(directory / "node1"), "TEST_HOST": "127.0.0.2"}) as other_host:
        message = error_of(Client(f"127.0.0.2:{other_host.port}", ca=ca))
        assert "its certificate is not valid for 127.0.0.2" in message


def test_invalid_credential_files_are_named_in_the_error(
    server: Server, directory: Path, tmp_path: Path
) -> None:
    endpoint = f"https://localhost:{server.port}"
    missing, empty = tmp_path / "missing", tmp_path / "empty"
    empty.touch()
    ca = directory / "ca.crt"
    assert (
        error_of(Client(endpoint, ca=missing))
        == f"{missing}: cannot read the file: no such file or directory"
    )
    assert error_of(Client(endpoint, ca=empty)) == f"{empty}: is not a PEM certificate"
    assert str(missing) in error_of(Client(endpoint, ca=ca, token_file=missing))
    assert error_of(Client(endpoint, ca=ca, token_file=empty)).endswith("not a valid token")
    assert "anchor" not in error_of(Client(endpoint, ca=ca, token="a\nb"))  # noqa: S106 - an invalid token
    bob = directory / "user-bob"
    mixed = Client(endpoint, ca=ca, cert=bob / "client.crt", key=directory / "node1/node.key")
    assert "are not a PEM certificate and its key" in error_of(mixed)
    alone = Client(endpoint, ca=ca, cert=bob / "client.crt")
    assert error_of(alone) == f"{bob}/client.crt: contains no private key; specify the key file too"
    with pytest.raises(ValueError, match="either token or token_file"):
        Client(endpoint, token="a", token_file="b")  # noqa: S106 - no secret
    assert issubclass(BadCredentials, ClientError)


@pytest.mark.parametrize(
    ("reason", "message"),
    [
        ("TLSV1_ALERT_UNKNOWN_CA", "e rejected this client's certificate"),
        ("TLSV13_ALERT_CERTIFICATE_REQUIRED", "e requires a node certificate; is that its peer"),
    ],
)
def test_late_certificate_rejection_counts_as_not_sent(reason: str, message: str) -> None:
    """With TLS 1.3 the first request is already sent by then, but the server never reads it."""
    error = ssl.SSLError(1, f"[SSL: {reason}]")
    error.reason = reason
    settings = exchange_error("e", error)
    assert isinstance(settings, NotSent)
    assert str(settings).startswith(message)


def capture_request(response: bytes, send: Callable[[int], None]) -> bytes:
    """Serve one plaintext response, and return the request."""
    requests: list[bytes] = []

    def serve() -> None:
        sock, _ = listener.accept()
        with sock:
            requests.append(sock.recv(1 << 16))
            sock.sendall(response)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve)
        thread.start()
        send(listener.getsockname()[1])
        thread.join()
    return requests[0]


def test_token_is_never_sent_over_plaintext(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("ANCHOR_TOKEN", "anchor_secret")

    def send(port: int) -> None:
        with Client(f"http://127.0.0.1:{port}", patience=0.1) as client, pytest.raises(Refused):
            client.get("k")

    unauthorized = b"HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n"
    requests = capture_request(unauthorized, send)
    assert requests.startswith(b"GET /kv/k ")
    assert b"secret" not in requests


def test_explicit_credentials_override_the_defaults(
    directory: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The default administrator token is never used with another CA."""
    token = (directory / "admin.token").read_text().strip()

    def authorization(**settings: str) -> str:
        _, credentials = find_credentials(("https://a:1",), settings)
        assert credentials is not None
        return credentials.authorization()[0].get("Authorization", "")

    assert authorization() == ""
    names.set_default_directory(directory, os.environ)
    assert authorization() == f"Bearer {token}"
    assert authorization(ca="other.crt") == ""
    copy = tmp_path / "copy.crt"
    copy.write_bytes((directory / "ca.crt").read_bytes())
    assert authorization(ca=str(copy)) == f"Bearer {token}"
    assert authorization(cert="me.crt") == ""
    assert authorization(token="mine") == "Bearer mine"  # noqa: S106 - no secret
    (tmp_path / "token").write_text("of-file\n")
    monkeypatch.setenv("ANCHOR_TOKEN_FILE", str(tmp_path / "token"))
    assert authorization() == "Bearer of-file"
    monkeypatch.setenv("ANCHOR_TOKEN", "of-environment")
    assert authorization() == "Bearer of-environment"
    assert authorization(token_file=str(tmp_path / "token")) == "Bearer of-file"


def test_discovered_and_bare_endpoints_use_tls_only_if_credentials_are_set() -> None:
    given = ("a:1", "http://b:1", "https://c:1")
    assert find_credentials(given[:2], {}) == (("a:1", "b:1"), None)
    assert find_credentials(given, {"ca": "x"})[0] == ("https://a:1", "http://b:1", "https://c:1")


def test_default_directory_is_a_symlink_to_the_latest_one(directory: Path, tmp_path: Path) -> None:
    """Deleting that directory therefore ends the trust in its CA."""
    last = tmp_path / "last"
    pki_directory.create(last, {"a": []})
    link = names.set_default_directory(directory, os.environ)
    assert names.set_default_directory(last, os.environ) == link
    assert link.is_symlink()
    assert link.parent.stat().st_mode & 0o777 == 0o700
    assert names.find_default_directory(os.environ) == link
    last.rename(tmp_path / "gone")
    assert names.find_default_directory(os.environ) is None
    node_environ = {"ANCHOR_SECURE": str(directory / "node1")}
    assert names.find_default_directory(os.environ | node_environ) == directory / "node1"


def test_changed_ca_file_is_reloaded(server: Server, directory: Path, tmp_path: Path) -> None:
    trusted = tmp_path / "ca.crt"
    trusted.write_bytes((create_pki(tmp_path / "other", "node1") / "ca.crt").read_bytes())
    with Client(f"https://localhost:{server.port}", ca=trusted, patience=0.1) as client:
        with pytest.raises(Unreachable):
            client.get("k")
        trusted.write_bytes((directory / "ca.crt").read_bytes())
        client.get("k")
