"""Nodes with certificates: who may speak to whom, and what both sides say of it."""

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
    """Make certificates for three nodes and a user."""
    return made_in(tmp_path / "s", "a", "b", "c", users=("bob",))


@pytest.fixture(name="net")
def empty_net() -> Iterator[Network]:
    """Nobody yet."""
    net = Network()
    yield net
    net.stop()


def encryption_of(folder: Path, *, is_permissive: bool = False) -> PeerTls:
    """What a node starts with. Whatever it is, its own certificate is fit."""
    credentials = Credentials(files_in(folder), folder.name.removeprefix("user-"))
    return PeerTls(credentials, is_permissive=is_permissive)


def is_heard(net: Network, sender: str, recipient: str) -> None:
    """Wait until an append arrives, and its answer."""
    answers = len(net.nodes[sender].of_type(AppendEntriesResponse))
    net.nodes[sender].transport.send([append(sender, recipient)])
    net.nodes[sender].wait_until(
        lambda: len(net.nodes[sender].of_type(AppendEntriesResponse)) > answers
    )


def test_nodes_with_certificates_understand_each_other(net: Network, directory: Path) -> None:
    """Both ways, and also who asks an address of which it knows no name."""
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
    """It is told nothing but that."""
    caplog.set_level(logging.INFO, "anchor.transport")
    for name in "ac":
        net.tls[name] = encryption_of(directory / name)
        net.add(name)
    where = net.members["c"].address
    net.nodes["a"].transport.set_members([Member("b", where, "", B)])
    net.nodes["a"].transport.send([append("a", "b")])
    why = f"b should be at {where}, and the certificate there is c's"
    net.nodes["a"].wait_until(lambda: caplog.text.count(why) >= 2)
    lines = [record.getMessage() for record in caplog.records if why in record.getMessage()]
    cure = "see the --advertise and --port of both"
    assert set(lines) == {
        f"cannot reach b at {where}: {why}; {cure}",
        f"'127.0.0.1' refuses this node: {why}; {cure}",
    }
    assert not net.nodes["c"].last_contacts


def test_nobody_speaks_for_another_by_whatever_call(net: Network, directory: Path) -> None:
    """A node with a good certificate that says it is somebody else."""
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
    """Though the same authority has made it."""
    net.tls["b"] = encryption_of(directory / "b")
    net.add("b")
    impostor = encryption_of(directory / "a")
    pair = directory / "user-bob"
    impostor._credentials.current.to_nodes.load_cert_chain(pair / "client.crt", pair / "client.key")
    channel = Channel(net.members["b"].address, 1 << 20, impostor)
    with pytest.raises(CallFailed, match=r"it refuses us: the certificate is urn:anchor:user:bob"):
        channel.call(channels.IDENTIFY, codec.encode_identify(CLUSTER, "a", A), 5)
    channel.close()
    assert "urn:anchor:user:bob's, who is no node" in caplog.text


def test_whoever_does_not_encrypt_is_refused_and_both_say_so(
    net: Network, directory: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Whichever of the two dials."""
    net.tls["b"] = encryption_of(directory / "b")
    plain, encrypted = net.add("a"), net.add("b")
    with pytest.raises(Exception, match="takes encrypted connections alone"):
        plain.transport.identify(net.members["b"].address, 5)
    assert "refused '127.0.0.1': it does not encrypt" in caplog.text
    with pytest.raises(Exception, match="it does not encrypt; start it with --secure"):
        encrypted.transport.identify(net.members["a"].address, 5)


def test_who_shows_no_certificate_can_read_that_it_needs_one(net: Network, directory: Path) -> None:
    """Though it has said a lot already: it may have taken the port for that of clients."""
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
        assert encrypted.getpeername()  # curl asks that first, and says nothing else if it fails


def test_a_cluster_becomes_secure_node_by_node(net: Network, directory: Path) -> None:
    """One that is permissive speaks with those that are not yet, and with those that are."""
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
    """Connections that there are go on, and new ones are made with the new."""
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
    with pytest.raises(CallFailed, match="folders from the same `secure new`"):
        late.call(channels.IDENTIFY, codec.encode_identify(CLUSTER, "c", 1), 5)
    late.close()
    channel = Channel(net.members["b"].address, 1 << 20, encryption_of(other / "c"))
    assert channel.call(channels.IDENTIFY, codec.encode_identify(CLUSTER, "c", 1), 5)
    channel.close()


def test_connections_that_say_nothing_keep_nobody_out(net: Network, directory: Path) -> None:
    """More of them than there are places."""
    for name in "ab":
        net.tls[name] = encryption_of(directory / name)
        net.add(name)
    net.share_members()
    host, port = net.members["b"].address.split(":")
    silent = [socket.create_connection((host, int(port))) for _ in range(400)]
    for each in silent[-100:]:
        each.sendall(PREFACE)  # these are answered that they have to encrypt
    is_heard(net, "a", "b")
    for each in silent:
        each.close()
