"""Which certificates without anchor's URIs pass as a peer's, in both directions."""

from __future__ import annotations

import pytest

from anchor.http2.grpc_framing import CallFailed
from anchor.security.credentials import Credentials
from anchor.settings import CredentialFiles, IdentityRules, TlsFiles
from anchor.transport import codec
from anchor.transport.mtls import PeerTls
from anchor.transport.outgoing import channel as channels
from anchor.transport.outgoing.channel import Channel
from tests.support.security.ordinary import BOTH, CLIENT, Issued
from tests.support.transport.harness import CLUSTER, Network

BY_NAME = IdentityRules(("b", "a"), ("a.example", "fd00::1"), has_peer_ca=True)
BY_CA = IdentityRules(has_peer_ca=True)


@pytest.fixture
def net():
    net = Network()
    yield net
    net.stop()


@pytest.fixture
def ca(tmp_path):
    return Issued(tmp_path, "root")


def tls_of_b(ca, rules, client_ca=None, names=()):
    own = ca.issue("b", BOTH, names)
    client_port = client_ca and TlsFiles(own.file, own.key, client_ca.file)
    files = CredentialFiles(own.file, own.key, ca.file, None, client_port, rules)
    return PeerTls(Credentials(files, "b"), is_permissive=False)


def presenting(certificate, ca):
    """Return the TLS settings of a node that presents a certificate without validating it."""
    tls = tls_of_b(ca, BY_NAME, names=["urn:anchor:node:*"])
    for context in (tls._credentials.current.to_nodes, tls._credentials.current.for_nodes):
        context.load_cert_chain(certificate.file, certificate.key)
    return tls


def identify(address, tls, sender="a"):
    """Return the error of a call, or "" if it succeeds."""
    channel = Channel(address, 1 << 20, tls)
    try:
        channel.call(channels.IDENTIFY, codec.encode_identify(CLUSTER, sender, 1), 60)
    except CallFailed as error:
        return str(error)
    finally:
        channel.close()
    return ""


def errors(net, tls, certificate, ca):
    """Return the errors when the certificate's holder dials b, and when b dials it."""
    net.tls["a"], net.tls["b"] = presenting(certificate, ca), tls
    for name in "ab":
        net.add(name)
    return (
        identify(net.members["b"].address, net.tls["a"]),
        identify(net.members["a"].address, tls, "b"),
    )


@pytest.mark.parametrize(
    ("name", "purposes", "names"),
    [
        ("a", BOTH, []),
        ("a", (), []),
        ("other", BOTH, ["A.Example"]),
        ("other", BOTH, ["fd00:0:0:0:0:0:0:1"]),
        ("other", BOTH, ["urn:anchor:node:a"]),  # so that a running cluster can switch
    ],
)
def test_a_listed_name_identifies_a_peer(net, ca, name, purposes, names):
    assert errors(net, tls_of_b(ca, BY_NAME), ca.issue(name, purposes, names), ca) == ("", "")


@pytest.mark.parametrize(
    ("name", "purposes", "names", "expected"),
    [
        ("kube-apiserver-etcd-client", CLIENT, [], "it is for the client kube-apiserver"),
        ("a", CLIENT, ["a.example"], "does not allow server authentication"),
        ("a", CLIENT, ["urn:anchor:node:a"], "does not allow server authentication"),
        ("a", BOTH, ["urn:anchor:user:a"], "it is for urn:anchor:user:a"),
        ("web", BOTH, ["*.example"], "(web) is not in --peer-cert-allowed-cn"),
        ("a.example", (), ["a"], "(a) are not in --peer-cert-allowed-hostname"),
        (["a", "web"], BOTH, [], "(no name) is not in"),
        ("x\ny", BOTH, [], r"(x\ny) is not in"),
    ],
)
def test_other_certificates_of_the_same_ca_are_rejected(net, ca, name, purposes, names, expected):
    incoming, outgoing = errors(net, tls_of_b(ca, BY_NAME), ca.issue(name, purposes, names), ca)
    assert expected in incoming
    assert outgoing


def test_a_node_uri_still_limits_a_listed_certificate_to_that_node(net, ca):
    certificate = ca.issue("a", BOTH, ["urn:anchor:node:c"])
    assert "is for c, but the sender" in errors(net, tls_of_b(ca, BY_NAME), certificate, ca)[0]


def test_no_ordinary_certificate_is_a_peer_by_default(net, ca, tmp_path):
    tls = tls_of_b(ca, IdentityRules(), Issued(tmp_path, "clients"), ["urn:anchor:node:b"])
    assert all("lacks the URI" in each for each in errors(net, tls, ca.issue("a", BOTH), ca))


@pytest.mark.parametrize("client_ca_name", ["clients", "root"])
def test_a_separate_peer_ca_identifies_peers(net, ca, tmp_path, client_ca_name):
    tls = tls_of_b(ca, BY_CA, Issued(tmp_path, client_ca_name))
    assert errors(net, tls, ca.issue("issuing", is_ca=True).issue("any", BOTH), ca) == ("", "")


def test_a_client_certificate_of_the_peer_ca_is_rejected(net, ca, tmp_path):
    tls = tls_of_b(ca, BY_CA, Issued(tmp_path, "clients"))
    assert "it is for the client a" in errors(net, tls, ca.issue("a", CLIENT), ca)[0]


def test_a_certificate_of_the_client_ca_is_rejected(net, ca, tmp_path):
    clients = Issued(tmp_path, "clients")
    certificate = clients.issue("a", BOTH, ["urn:anchor:node:a"])
    assert "unknown CA" in errors(net, tls_of_b(ca, BY_CA, clients), certificate, ca)[1]
    assert "does not trust" in identify(net.members["b"].address, net.tls["a"])


def test_a_client_ca_that_descends_from_the_peer_ca_signs_no_peers(net, ca):
    clients = ca.issue("division", is_ca=True).issue("clients", is_ca=True)
    certificate = clients.issue("team", is_ca=True).issue("a", BOTH)
    tls = tls_of_b(ca, BY_CA, clients.without_intermediates())
    assert all("also signs for clients" in each for each in errors(net, tls, certificate, ca))


def test_a_certificate_that_the_client_port_trusts_directly_is_no_peer(net, ca):
    certificate = ca.issue("a", BOTH)
    tls = tls_of_b(ca, BY_CA, certificate)
    assert all("also signs for clients" in each for each in errors(net, tls, certificate, ca))


def test_a_peer_without_its_intermediate_is_named_on_both_sides(net, ca):
    certificate = ca.issue("issuing", is_ca=True).issue("a", BOTH).without_intermediates()
    incoming, outgoing = errors(net, tls_of_b(ca, BY_NAME), certificate, ca)
    assert "an intermediate is missing" in incoming
    assert "lacks an intermediate certificate" in outgoing
