"""Validation, reloading and users of certificates without anchor's URIs."""

from __future__ import annotations

import shutil
import ssl

import pytest

from anchor.api.auth.certificate_monitor import CertificateMonitor
from anchor.node.events import Events
from anchor.security.credentials import Credentials, load
from anchor.security.identities import Identities
from anchor.security.names import is_valid_name
from anchor.security.x509 import allows_server_authentication
from anchor.settings import CredentialFiles, IdentityRules, TlsFiles
from tests.support.security.handshakes import load_error
from tests.support.security.ordinary import BOTH, CLIENT, SERVER, Issued

LISTED = IdentityRules(peer_common_names=("cp1",))


@pytest.fixture
def ca(tmp_path):
    return Issued(tmp_path, "root")


def files(ca, peer=None, server=None, client_ca=None, rules=LISTED):
    peer, server = peer or ca.issue("cp1", BOTH), server or ca.issue("cp1", SERVER, ["cp1.example"])
    client_port = TlsFiles(server.file, server.key, (client_ca or ca).file)
    return CredentialFiles(peer.file, peer.key, ca.file, None, client_port, rules)


@pytest.mark.costly
@pytest.mark.parametrize(
    ("rules", "expected"),
    [
        (IdentityRules(), "lacks the URI urn:anchor:node:ID; list the nodes in --peer-cert"),
        (IdentityRules(has_peer_ca=True), "its CA also signs for clients; list the nodes in"),
        (IdentityRules(("cp2",)), "(cp1) is not in --peer-cert-allowed-cn"),
    ],
)
def test_a_node_does_not_start_with_a_certificate_that_peers_would_reject(ca, rules, expected):
    given = files(ca, rules=rules)
    assert load_error(given).startswith(f"{given.certificate}: is not a node certificate: ")
    assert expected in load_error(given)


def test_a_peer_ca_below_the_client_ca_is_not_separate(ca):
    peers = ca.issue("peers", is_ca=True)
    given = files(peers, client_ca=ca, rules=IdentityRules(has_peer_ca=True))
    assert "also signs for clients" in load_error(given)


def test_each_port_checks_the_purposes_of_its_certificate(ca):
    assert "is it a client certificate?" in load_error(files(ca, server=ca.issue("cp1", CLIENT)))
    assert "a node needs both" in load_error(files(ca, peer=ca.issue("cp1", SERVER)))


def test_errors_name_the_file_of_the_client_port(ca):
    expired = ca.issue("cp1", SERVER, days=-1)
    assert load_error(files(ca, server=expired)).startswith(f"{expired.file}: expired on")
    for name in ("certificate", "key", "ca"):
        given = files(ca, client_ca=Issued(ca.directory, "clients"))
        path = getattr(given.client_port, name)
        path.write_text("hello")
        assert load_error(given).startswith(f"{path}: is not a PEM ")


def test_the_server_certificate_may_come_from_a_ca_that_only_clients_know(ca, tmp_path, caplog):
    issuing = Issued(tmp_path, "public").issue("issuing", is_ca=True)
    server = issuing.issue("www", SERVER, ["WWW.example"], bits=2048)
    loaded = load(files(ca, server=server), "node1")
    assert (loaded.hosts, loaded.has_fast_key, caplog.text) == ({"www.example"}, False, "")
    load(files(ca, server=server.without_intermediates()), "node1")
    assert f"{server.file}: its issuer (commonName=issuing)" in caplog.text
    assert "missing intermediate" in caplog.text


def test_a_missing_intermediate_is_named(ca):
    lower = ca.issue("upper", is_ca=True).issue("lower", is_ca=True)
    peer = lower.issue("cp1", BOTH)
    load(files(ca, peer), "node1")
    for chain, missing in ((peer.pem + lower.pem, "upper"), (peer.pem, "lower")):
        peer.file.write_bytes(chain)
        error = load_error(files(ca, peer))
        assert error.startswith(f"{peer.file}: its issuer (commonName={missing}) is neither in")
        assert "append the missing intermediate certificate" in error


def test_a_ca_with_the_same_name_and_another_key_is_not_called_missing(ca, tmp_path):
    assert "was not issued by" in load_error(files(ca, Issued(tmp_path, "root").issue("cp1", BOTH)))


@pytest.mark.system
def test_every_file_is_reloaded(ca, tmp_path):
    given = files(ca, client_ca=Issued(tmp_path, "clients"))
    credentials = Credentials(given, "node1")
    assert len(given.paths) == 6
    for path in given.paths:
        before = credentials.current
        path.write_bytes(path.read_bytes() + b"\n")
        for _ in range(2):
            credentials.reload_if_changed()
        assert credentials.current is not before


@pytest.mark.costly
@pytest.mark.parametrize("port", ["peer", "server"])
def test_the_expiry_warning_names_the_file_of_either_port(ca, port):
    short = ca.issue("cp1", BOTH, days=3)
    given, events = files(ca, **{port: short}), Events()
    credentials = Credentials(given, "node1")
    monitor = CertificateMonitor(credentials, events)
    monitor.poll()
    assert monitor.days_left == 3.0
    (warning,) = events.after(0)
    assert f"copy it to {short.file};" in warning.message
    renewed = ca.issue("cp1", BOTH)
    shutil.copy(renewed.file, short.file)
    shutil.copy(renewed.key, short.key)
    for _ in range(2):
        credentials.reload_if_changed()
    assert credentials.days_left > 89


def user(*common_names, uris=(), is_enabled=True):
    certificate = {
        "subject": tuple((("commonName", name),) for name in common_names),
        "subjectAltName": tuple(("URI", uri) for uri in uris),
        "notBefore": "Jan  1 00:00:00 2026 GMT",
    }
    rules = IdentityRules(users_by_common_name=is_enabled)
    found = Identities(rules, frozenset()).user_of(certificate)
    return found.name if found else ""


def test_a_common_name_is_a_user_only_on_request_and_without_an_anchor_uri():
    assert user("bob") == user("bob", uris=["spiffe://example/x"]) == "bob"
    assert user("admin", uris=["urn:anchor:user:bob"]) == "bob"
    assert user("admin", is_enabled=False) == user("admin", uris=["urn:anchor:node:admin"]) == ""
    assert user("\u0430dmin") == "\u0430dmin"  # not "admin"
    assert user("system:node") == user("x", uris=["urn:anchor:user:system%3Anode"]) == "system:node"
    assert user() == user("admin", "bob") == ""


@pytest.mark.parametrize("name", ["admin\n", "admin\0x", "ad\u200bmin", "a" * 5000])
def test_an_invalid_common_name_matches_no_user_and_is_safe_to_log(name):
    assert not is_valid_name(user(name))
    assert user(name).isprintable()
    assert 0 < len(user(name)) < 300


def test_a_truncated_certificate_allows_nothing(ca):
    der = ssl.PEM_cert_to_DER_cert(ca.issue("cp1", BOTH).pem.decode())
    assert allows_server_authentication(der)
    assert not any(allows_server_authentication(der[:length]) for length in range(len(der)))
