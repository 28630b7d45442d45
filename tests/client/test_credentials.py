"""The client's TLS settings, credentials and their error messages."""

from __future__ import annotations

import os
import socket
import ssl
import threading
from contextlib import closing
from typing import TYPE_CHECKING

import pytest

from anchor.client import BadCredentials, Client, ClientError, Refused, Unreachable
from anchor.client.connections import NotSent, _failure
from anchor.client.core.credentials import find_credentials
from anchor.security import default_directory, pki_directory
from tests.api.serving import Server, serving
from tests.security.folders import made_in

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path


@pytest.fixture(scope="module", name="directory")
def made_directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Create certificates for a node and a user."""
    return made_in(tmp_path_factory.mktemp("secure") / "s", "node1", users=("bob",))


@pytest.fixture(scope="module", name="server")
def encrypted_server(directory: Path) -> Iterator[Server]:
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


def why(client: Client) -> str:
    """Return the error of a failing ``get``, and check that it is one line without a token."""
    client.patience = 0.1
    with client, pytest.raises(ClientError) as caught:
        client.get("k")
    text = str(caught.value)
    assert "\n" not in text
    assert "anchor_" not in text
    return text


def test_all_that_a_client_does_goes_over_tls(server: Server, directory: Path) -> None:
    value = os.urandom(1_000_000)
    with Client(f"https://localhost:{server.port}", ca=directory / "ca.crt") as client:
        client.put("large", value)
        assert client.get("large") == value
        assert client.status()["node_id"]
        with closing(client.watch("k")) as watch:
            client.put("k", b"1")
            assert next(watch).value == b"1"


def test_whoever_is_told_anything_need_not_write_a_scheme(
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


def test_what_secure_new_made_is_found(server: Server, plain: Server, directory: Path) -> None:
    default_directory.set_default_directory(directory, os.environ)
    for node in (server, plain):
        with Client(f"localhost:{node.port}") as client:
            client.put("k", b"3")
            assert client.get("k") == b"3"
    with Client(f"https://localhost:{server.port}") as client:
        assert client.get("k") == b"3"
    assert "does not use TLS" in why(Client(f"https://localhost:{plain.port}"))


def test_each_thing_that_goes_wrong_is_one_line_with_its_cure(
    server: Server, plain: Server, directory: Path, tmp_path: Path
) -> None:
    authority = directory / "ca.crt"
    endpoint = f"localhost:{server.port}"
    assert "this port speaks TLS: https://" in why(Client(endpoint))
    there = f"localhost:{plain.port}"
    cure = f"https://{there} does not use TLS; connect to http://{there} instead"
    assert why(Client(there, ca=authority)) == cure
    other = made_in(tmp_path / "other", "node1") / "ca.crt"
    assert f"is not signed by the CA in {other}" in why(Client(endpoint, ca=other))
    assert "--ca or ANCHOR_CA" in why(Client(f"https://{endpoint}"))
    with serving({"TEST_SECURE": str(directory / "node1"), "TEST_HOST": "127.0.0.2"}) as elsewhere:
        said = why(Client(f"127.0.0.2:{elsewhere.port}", ca=authority))
        assert "its certificate is not valid for 127.0.0.2" in said


def test_files_that_are_not_fit_are_named(server: Server, directory: Path, tmp_path: Path) -> None:
    endpoint = f"https://localhost:{server.port}"
    missing, empty = tmp_path / "missing", tmp_path / "empty"
    empty.touch()
    authority = directory / "ca.crt"
    assert (
        why(Client(endpoint, ca=missing))
        == f"{missing}: cannot read the file: no such file or directory"
    )
    assert why(Client(endpoint, ca=empty)) == f"{empty}: is not a PEM certificate"
    assert str(missing) in why(Client(endpoint, ca=authority, token_file=missing))
    assert why(Client(endpoint, ca=authority, token_file=empty)).endswith("not a valid token")
    assert "anchor" not in why(Client(endpoint, ca=authority, token="a\nb"))  # noqa: S106 - an invalid token
    bob = directory / "user-bob"
    mixed = Client(
        endpoint, ca=authority, cert=bob / "client.crt", key=directory / "node1/node.key"
    )
    assert "are not a PEM certificate and its key" in why(mixed)
    alone = Client(endpoint, ca=authority, cert=bob / "client.crt")
    assert why(alone) == f"{bob}/client.crt: contains no private key; specify the key file too"
    with pytest.raises(ValueError, match="either token or token_file"):
        Client(endpoint, token="a", token_file="b")  # noqa: S106 - no secret
    assert issubclass(BadCredentials, ClientError)


@pytest.mark.parametrize(
    ("reason", "said"),
    [
        ("TLSV1_ALERT_UNKNOWN_CA", "e rejected this client's certificate"),
        ("TLSV13_ALERT_CERTIFICATE_REQUIRED", "e requires a node certificate; is that its peer"),
    ],
)
def test_a_certificate_that_is_refused_late_means_that_nothing_was_done(
    reason: str, said: str
) -> None:
    """With TLS 1.3 the first request is already sent by then, but the server never reads it."""
    error = ssl.SSLError(1, f"[SSL: {reason}]")
    error.reason = reason
    told = _failure("e", error)
    assert isinstance(told, NotSent)
    assert str(told).startswith(said)


def heard_by(answer: bytes, ask: Callable[[int], None]) -> bytes:
    """Serve one plaintext response, and return the request."""
    heard: list[bytes] = []

    def serve() -> None:
        sock, _ = listener.accept()
        with sock:
            heard.append(sock.recv(1 << 16))
            sock.sendall(answer)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve)
        thread.start()
        ask(listener.getsockname()[1])
        thread.join()
    return heard[0]


def test_a_token_never_goes_over_a_connection_that_is_not_encrypted(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("ANCHOR_TOKEN", "anchor_secret")

    def ask(port: int) -> None:
        with Client(f"http://127.0.0.1:{port}", patience=0.1) as client, pytest.raises(Refused):
            client.get("k")

    refusal = b"HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n"
    heard = heard_by(refusal, ask)
    assert heard.startswith(b"GET /kv/k ")
    assert b"secret" not in heard


def test_what_is_told_wins_over_what_is_found(
    directory: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The default administrator token is never used with another CA."""
    token = (directory / "admin.token").read_text().strip()

    def proof(**told: str) -> str:
        _, credentials = find_credentials(("https://a:1",), told)
        assert credentials is not None
        return credentials.proof().get("Authorization", "")

    assert proof() == ""
    default_directory.set_default_directory(directory, os.environ)
    assert proof() == f"Bearer {token}"
    assert proof(ca="other.crt") == ""
    copy = tmp_path / "copy.crt"
    copy.write_bytes((directory / "ca.crt").read_bytes())
    assert proof(ca=str(copy)) == f"Bearer {token}"
    assert proof(cert="me.crt") == ""
    assert proof(token="mine") == "Bearer mine"  # noqa: S106 - no secret
    (tmp_path / "token").write_text("of-file\n")
    monkeypatch.setenv("ANCHOR_TOKEN_FILE", str(tmp_path / "token"))
    assert proof() == "Bearer of-file"
    monkeypatch.setenv("ANCHOR_TOKEN", "of-environment")
    assert proof() == "Bearer of-environment"
    assert proof(token_file=str(tmp_path / "token")) == "Bearer of-file"


def test_endpoints_are_encrypted_unless_nobody_asked_for_it() -> None:
    given = ("a:1", "http://b:1", "https://c:1")
    assert find_credentials(given[:2], {}) == (("a:1", "b:1"), None)
    assert find_credentials(given, {"ca": "x"})[0] == ("https://a:1", "http://b:1", "https://c:1")


def test_the_last_folder_is_remembered_without_a_copy(directory: Path, tmp_path: Path) -> None:
    """Deleting that directory therefore ends the trust in its CA."""
    last = tmp_path / "last"
    pki_directory.create(last, {"a": []})
    link = default_directory.set_default_directory(directory, os.environ)
    assert default_directory.set_default_directory(last, os.environ) == link
    assert link.is_symlink()
    assert link.parent.stat().st_mode & 0o777 == 0o700
    assert default_directory.find_default_directory(os.environ) == link
    last.rename(tmp_path / "gone")
    assert default_directory.find_default_directory(os.environ) is None
    of_node = {"ANCHOR_SECURE": str(directory / "node1")}
    assert default_directory.find_default_directory(os.environ | of_node) == directory / "node1"


def test_a_new_certificate_is_taken(server: Server, directory: Path, tmp_path: Path) -> None:
    trusted = tmp_path / "ca.crt"
    trusted.write_bytes((made_in(tmp_path / "other", "node1") / "ca.crt").read_bytes())
    with Client(f"https://localhost:{server.port}", ca=trusted, patience=0.1) as client:
        with pytest.raises(Unreachable):
            client.get("k")
        trusted.write_bytes((directory / "ca.crt").read_bytes())
        client.get("k")
