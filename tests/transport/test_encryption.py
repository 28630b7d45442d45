"""Mutual TLS between nodes: which peers are accepted, and what both sides log."""

from __future__ import annotations

import logging
import shutil
import socket
import ssl
from typing import TYPE_CHECKING

import pytest

from anchor.raft.configuration import Member
from anchor.raft.messages import AppendEntriesResponse, RequestVote, TimeoutNow
from anchor.security.credentials import Credentials
from anchor.transport import JoinRequest, RemoveRequest, codec
from anchor.transport.admin_requests import AdminRequest, Promote
from anchor.transport.mtls import PeerTls
from anchor.transport.outgoing import channel as channels
from anchor.transport.outgoing.channel import Channel
from anchor.transport.rpc import CallFailed, Status
from anchor.transport.rpc.http2 import PREFACE
from tests.security.folders import files_in, made_in
from tests.transport.harness import CLUSTER, FakeNode, Network, append, incarnation_of
from tests.transport.test_hostile import Caller
from tests.transport.test_snapshots import MESSAGE, Receiver, manifest_of

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

A, B = incarnation_of("a"), incarnation_of("b")


@pytest.fixture(name="directory")
def made_directory(tmp_path: Path) -> Path:
    """Create certificates for three nodes and a user."""
    return made_in(tmp_path / "s", "a", "b", "c", users=("bob",))


@pytest.fixture(name="net")
def empty_net() -> Iterator[Network]:
    """Return a network without members."""
    net = Network()
    yield net
    net.stop()


def encryption_of(folder: Path, *, is_permissive: bool = False) -> PeerTls:
    """Load a node's TLS settings from its certificate directory."""
    credentials = Credentials(files_in(folder), folder.name.removeprefix("user-"))
    return PeerTls(credentials, is_permissive=is_permissive)


def is_heard(net: Network, sender: str, recipient: str) -> None:
    """Send an append and wait for its response."""
    answers = len(net.nodes[sender].of_type(AppendEntriesResponse))
    net.nodes[sender].transport.send([append(sender, recipient)])
    net.nodes[sender].wait_until(
        lambda: len(net.nodes[sender].of_type(AppendEntriesResponse)) > answers
    )


def test_nodes_with_certificates_understand_each_other(net: Network, directory: Path) -> None:
    """In both directions, and also when dialing an address without an expected ID."""
    for name in "ab":
        net.tls[name] = encryption_of(directory / name)
        net.add(name)
    net.share_members()
    is_heard(net, "a", "b")
    is_heard(net, "b", "a")
    answer = net.nodes["a"].transport.identify(net.members["b"].address, 5)
    assert answer.member_id == "b"


def test_another_node_than_the_one_dialled_is_refused_and_both_say_so(
    net: Network, directory: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "anchor.transport")
    for name in "ac":
        net.tls[name] = encryption_of(directory / name)
        net.add(name)
    where = net.members["c"].address
    net.nodes["a"].transport.set_members([Member("b", where, "", B)])
    net.nodes["a"].transport.send([append("a", "b")])
    why = f"expected b at {where}, but its certificate is for c"
    net.nodes["a"].wait_until(lambda: caplog.text.count(why) >= 2)
    lines = [record.getMessage() for record in caplog.records if why in record.getMessage()]
    cure = "check --advertise and --port on both nodes"
    assert set(lines) == {
        f"cannot reach b at {where}: {why}; {cure}",
        f"'127.0.0.1' rejected this node: {why}; {cure}",
    }
    assert not net.nodes["c"].last_contacts


def test_nobody_speaks_for_another_by_whatever_call(net: Network, directory: Path) -> None:
    net.tls["b"] = encryption_of(directory / "b")
    b = net.add_node(FakeNode("b"), 0, Receiver())
    b.transport.set_members([Member("a", "127.0.0.1:1", "", A)])
    header = codec.header(CLUSTER, "a", A, "b", B)
    wires = {
        channels.APPEND_ENTRIES: codec.encode_append(header, append("a", "b")),
        channels.HEARTBEAT: codec.encode_append(header, append("a", "b", payloads=())),
        channels.REQUEST_VOTE: codec.encode_vote(header, RequestVote(1, "a", "b", 0, 0)),
        channels.TIMEOUT_NOW: codec.encode_timeout_now(header, TimeoutNow(1, "a", "b")),
        channels.JOIN: codec.encode_join(header, JoinRequest("x", "h:1", "")),
        channels.REMOVE: codec.encode_remove(header, RemoveRequest("b")),
        channels.ADMIN: codec.encode_admin_request(header, AdminRequest(Promote("x"))),
        channels.IDENTIFY: codec.encode_identify(CLUSTER, "a", A),
        channels.COMPARE_DIGEST: codec.encode_compare_digest(header, 1, b""),
        channels.FORWARD_STREAM: codec.encode_read_index(header, 1, lease=False),
        channels.INSTALL_SNAPSHOT: codec.encode_snapshot_manifest(
            header, MESSAGE, manifest_of((b"x",))
        ),
    }
    assert wires.keys() == b.transport._server._methods().keys()
    caller = Caller(net.members["b"].address)
    caller.channel = Channel(caller.channel.address, 1 << 20, encryption_of(directory / "c"))
    for path, wire in wires.items():
        assert caller.status_of(path, wire) is Status.PERMISSION_DENIED, path
    caller.close()
    assert not [
        *b.last_contacts,
        *b.joins,
        *b.removes,
        *b.admin_requests,
        *b.compared,
        *b.forwarded,
    ]


def test_a_users_certificate_is_no_nodes(
    net: Network, directory: Path, caplog: pytest.LogCaptureFixture
) -> None:
    net.tls["b"] = encryption_of(directory / "b")
    net.add("b")
    impostor = encryption_of(directory / "a")
    pair = directory / "user-bob"
    impostor._credentials.current.to_nodes.load_cert_chain(pair / "client.crt", pair / "client.key")
    channel = Channel(net.members["b"].address, 1 << 20, impostor)
    with pytest.raises(CallFailed, match=r"rejected this node: not a node certificate: .*user:bob"):
        channel.call(channels.IDENTIFY, codec.encode_identify(CLUSTER, "a", A), 5)
    channel.close()
    assert "not a node certificate: it is for urn:anchor:user:bob" in caplog.text


def test_whoever_does_not_encrypt_is_refused_and_both_say_so(
    net: Network, directory: Path, caplog: pytest.LogCaptureFixture
) -> None:
    net.tls["b"] = encryption_of(directory / "b")
    plain, encrypted = net.add("a"), net.add("b")
    with pytest.raises(Exception, match="the peer requires TLS"):
        plain.transport.identify(net.members["b"].address, 5)
    assert "rejected '127.0.0.1': the peer does not use TLS" in caplog.text
    with pytest.raises(Exception, match="does not use TLS; start it with --secure"):
        encrypted.transport.identify(net.members["a"].address, 5)


def test_who_shows_no_certificate_can_read_that_it_needs_one(net: Network, directory: Path) -> None:
    """It may have mistaken the peer port for the client port."""
    net.tls["b"] = encryption_of(directory / "b")
    net.add("b")
    host, port = net.members["b"].address.split(":")
    context = ssl.create_default_context(cafile=directory / "ca.crt")
    with (
        socket.create_connection((host, int(port))) as plain,
        context.wrap_socket(plain, server_hostname="localhost") as encrypted,
    ):
        encrypted.sendall(bytes(64 << 10))
        with pytest.raises(ssl.SSLError, match=r"(?i)certificate.required"):
            encrypted.recv(1)
        assert encrypted.getpeername()  # curl calls this first, and hides the alert if it fails


def test_a_cluster_becomes_secure_node_by_node(net: Network, directory: Path) -> None:
    net.tls["b"] = encryption_of(directory / "b", is_permissive=True)
    net.tls["c"] = encryption_of(directory / "c")
    for name in "abc":
        net.add(name)
    net.share_members()
    for one, other in ("ab", "ba", "bc", "cb"):
        is_heard(net, one, other)


def test_new_certificates_are_taken_while_it_runs(
    net: Network, directory: Path, tmp_path: Path
) -> None:
    for name in "ab":
        net.tls[name] = encryption_of(directory / name)
        net.add(name)
    net.share_members()
    is_heard(net, "a", "b")
    other = made_in(tmp_path / "other", "a", "b", "c")
    for name in "ab":
        shutil.copytree(other / name, directory / name, dirs_exist_ok=True)
        for _ in range(2):
            net.tls[name]._credentials.reload_if_changed()
    is_heard(net, "a", "b")
    late = Channel(net.members["b"].address, 1 << 20, encryption_of(directory / "c"))
    with pytest.raises(CallFailed, match="directories from the same `secure new`"):
        late.call(channels.IDENTIFY, codec.encode_identify(CLUSTER, "c", 1), 5)
    late.close()
    channel = Channel(net.members["b"].address, 1 << 20, encryption_of(other / "c"))
    assert channel.call(channels.IDENTIFY, codec.encode_identify(CLUSTER, "c", 1), 5)
    channel.close()


def test_connections_that_say_nothing_keep_nobody_out(net: Network, directory: Path) -> None:
    for name in "ab":
        net.tls[name] = encryption_of(directory / name)
        net.add(name)
    net.share_members()
    host, port = net.members["b"].address.split(":")
    silent = [socket.create_connection((host, int(port))) for _ in range(400)]
    for each in silent[-100:]:
        each.sendall(PREFACE)  # these get the "requires TLS" error
    is_heard(net, "a", "b")
    for each in silent:
        each.close()
