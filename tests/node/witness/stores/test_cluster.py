"""A key in another cluster: failover between its hosts, and where credentials go."""

from __future__ import annotations

import json
import socket
import ssl
import threading
from dataclasses import replace

import pytest

from anchor.node.witness.stores.interface import UnsafeStorageError, WitnessError
from anchor.security import pki_directory
from anchor.security.witness_location import WitnessCredentials
from tests.node.witness.stores.support import backend

MISSING = 404, {"X-Raft-Term": "1"}, b""


def with_hosts_before(location, *origins):
    hosts = "".join(f"{origin.partition('://')[2]}," for origin in origins)
    return location.replace("://", f"://{hosts}")


@pytest.mark.system
def test_the_location_names_an_ordinary_key(plain_hq, store):
    assert store(f"{plain_hq.origin}/witness/shop 17/é").create(b"record")
    assert plain_hq.node.request("GET", "/kv/witness/shop%2017/%C3%A9")[2] == b"record"


@pytest.mark.system
def test_a_key_in_the_same_cluster_is_refused(plain_hq, store):
    location = plain_hq.new_location()
    opened = store(location, None, plain_hq.node.status()["cluster_id"])
    for call in (opened.probe, lambda: opened.create(b"0")):
        with pytest.raises(UnsafeStorageError, match="cannot be its own witness"):
            call()
    assert plain_hq.keys(location) == []


@pytest.mark.system
def test_hosts_of_different_clusters_are_refused(plain_hq, serve):
    other = serve(lambda _: (200, {}, json.dumps({"header": {"cluster_id": "1"}}).encode()))
    with pytest.raises(UnsafeStorageError, match="different clusters"):
        backend(with_hosts_before(plain_hq.new_location(), other.origin)).prepare()


@pytest.mark.system
def test_failed_hosts_are_skipped_and_then_avoided(plain_hq, serve):
    leaderless = serve(lambda _: (503, {}, b'{"code": "no_leader"}'))
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        down = f"http://127.0.0.1:{closed.getsockname()[1]}"
        record = backend(with_hosts_before(plain_hq.new_location(), down, leaderless.origin))
        record.prepare()
        assert record.create(b"0")
        leaderless.requests.clear()
        assert record.swap(record.read().tag, b"1")
        assert leaderless.requests == []
        with pytest.raises(WitnessError, match="503 no_leader") as error:
            backend(with_hosts_before(f"{down}/key", leaderless.origin)).read()
        assert "connection refused" in str(error.value)


def test_all_hosts_are_looked_up_at_once(serve, monkeypatch):
    """In turn, slow lookups would each use up their host's share of the time."""
    port = serve(lambda _: MISSING).origin.rpartition(":")[2]
    hosts = [f"witness{number}.example" for number in range(3)]
    started, getaddrinfo = {host: threading.Event() for host in hosts}, socket.getaddrinfo

    def resolve(host, *rest, **named):
        started[host].set()
        assert all(each.wait(60) for each in started.values())
        return getaddrinfo("127.0.0.1", *rest, **named)

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    record = backend(f"http://{','.join(f'{host}:{port}' for host in hosts)}/key")
    assert record.read() is None
    assert record._first == 0


def test_a_silent_host_times_out():
    with socket.create_server(("127.0.0.1", 0)) as silent:
        record = backend(f"http://127.0.0.1:{silent.getsockname()[1]}/key", seconds=0.05)
        with pytest.raises(WitnessError, match="did not respond in time"):
            record.read()


@pytest.mark.parametrize("status", [200, 404])
def test_another_kind_of_server_is_an_error_and_is_not_quoted(serve, status):
    record = backend(serve(lambda _: (status, {"ETag": '"1"'}, b"private")).origin + "/key")
    for call in (record.prepare, record.read, record.delete, lambda: record.swap('"1"', b"1")):
        with pytest.raises(WitnessError, match="not as anchor does") as error:
            call()
        assert "private" not in str(error.value)


def test_a_truncated_response_is_an_error_and_not_a_damaged_record(serve):
    headers = {"X-Raft-Term": "1", "ETag": '"1"', "Content-Length": "100"}
    with pytest.raises(WitnessError, match="incomplete"):
        backend(serve(lambda _: (200, headers, b"{")).origin + "/key").read()


@pytest.mark.system
def test_wrong_credentials_say_what_to_change(secure_hq, tmp_path):
    token, location = tmp_path / "token", secure_hq.new_location()
    token.write_text("wrong")
    valid = secure_hq.credentials()
    for credentials, at, reason in (
        (replace(valid, ca=""), location, "unknown CA.*set --witness-ca"),
        (replace(valid, token_file=""), location, "set --witness-token-file or --witness-cert"),
        (replace(valid, origins=()), location, "add it to --witness-hosts"),
        (replace(valid, token_file=f"{token}.absent"), location, "cannot read the file"),
        (replace(valid, token_file=str(token)), location, f"it rejected {token}"),
        (valid, f"{secure_hq.origin}/other", "grant read and write permission"),
        (valid, location.replace("https", "http"), "use https://"),
    ):
        record = backend(at, credentials)
        for call in (record.prepare, record.read):
            with pytest.raises(WitnessError, match=reason):
                call()


@pytest.mark.system
def test_a_client_certificate_identifies_the_user(secure_hq):
    credentials = secure_hq.credentials(cert="user-shop/client.crt", key="user-shop/client.key")
    record = backend(secure_hq.new_location(), credentials)
    record.prepare()
    assert record.create(b"0")
    assert record.swap(record.read().tag, b"1")


@pytest.fixture(scope="module")
def pki(tmp_path_factory):
    directory = tmp_path_factory.mktemp("pki") / "secure"
    pki_directory.create(directory, {"hq": ["127.0.0.1"]})
    pki_directory.add(directory, {}, ["shop"])
    return directory


@pytest.fixture
def tls(pki):
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=pki / "ca.crt")
    context.load_cert_chain(pki / "hq/node.crt", pki / "hq/node.key")
    context.verify_mode = ssl.CERT_OPTIONAL
    return context


def credentials_for(pki, *origins):
    names = "ca.crt", "user-shop/client.crt", "user-shop/client.key", "admin.token"
    return WitnessCredentials(*(str(pki / name) for name in names), origins)


def identities(server):
    return [(each.headers["Authorization"], bool(each.certificate)) for each in server.requests]


def test_credentials_go_only_to_named_hosts_over_tls_and_follow_no_redirect(pki, tls, serve):
    other, plain = serve(lambda _: MISSING, tls), serve(lambda _: MISSING)
    named = serve(lambda _: (307, {"Location": f"{other.origin}/kv/key"}, b""), tls)
    credentials = credentials_for(pki, named.origin, plain.origin)
    with pytest.raises(WitnessError, match="redirects the request"):
        backend(f"{named.origin}/key", credentials).read()
    assert identities(named) == [(f"Bearer {(pki / 'admin.token').read_text().strip()}", True)]
    assert other.requests == []
    for server in (other, plain):
        assert backend(f"{server.origin}/key", credentials).read() is None
        assert identities(server) == [(None, False)]


def test_the_credentials_of_this_cluster_are_not_sent(pki, tls, serve, monkeypatch):
    server = serve(lambda _: MISSING, tls)
    for name, path in credentials_for(pki).files.items():
        monkeypatch.setenv(f"ANCHOR_{name.upper()}", path)
    monkeypatch.setattr("anchor.security.names.find_default_directory", lambda _: pki)
    credentials = WitnessCredentials(str(pki / "ca.crt"), origins=(server.origin,))
    assert backend(f"{server.origin}/key", credentials).read() is None
    assert identities(server) == [(None, False)]


def test_a_changed_token_is_used_at_once(pki, tls, serve, tmp_path):
    server, token = serve(lambda _: MISSING, tls), tmp_path / "token"
    credentials = replace(credentials_for(pki, server.origin), token_file=str(token))
    record = backend(f"{server.origin}/key", credentials)
    for text in ("old", "new"):
        token.write_text(text)
        record.read()
    assert identities(server) == [("Bearer old", True), ("Bearer new", True)]


def test_a_request_that_a_rotation_overtakes_is_repeated(pki, tls, serve, tmp_path):
    token = tmp_path / "token"
    token.write_text("old")

    def respond(_):
        if token.read_text() != "old":
            return MISSING
        token.write_text("newer")
        return 401, {}, b""

    server = serve(respond, tls)
    credentials = replace(credentials_for(pki, server.origin), token_file=str(token))
    record = backend(f"{server.origin}/key", credentials)
    assert record.read() is None
    token.write_text("")
    assert record.sibling("-probe").read() is None
    assert [each for each, _ in identities(server)] == ["Bearer old", *["Bearer newer"] * 2]
