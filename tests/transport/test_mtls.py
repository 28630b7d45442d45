"""Mutual TLS between nodes: which peers are accepted, and what both sides log."""

from __future__ import annotations

import logging
import shutil
import socket
import ssl
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from anchor.http2.frames import PREFACE
from anchor.http2.grpc_framing import CallFailed, Status
from anchor.raft.configuration import Member
from anchor.raft.messages import AppendEntries, AppendEntriesResponse, RequestVote, TimeoutNow
from anchor.security.credentials import Credentials
from anchor.transport import CallRejected, InspectRequest, JoinRequest, RemoveRequest, codec
from anchor.transport.mtls import PeerTls
from anchor.transport.outgoing import channel as channels
from anchor.transport.outgoing.channel import Channel
from anchor.transport.requests import AdminRequest, Promote
from tests.support.ports import free_ports
from tests.support.security.pki import create_pki, files_in
from tests.support.transport.harness import CLUSTER, FakeNode, Network, append, incarnation_of
from tests.support.transport.incoming_caller import Caller
from tests.transport.snapshot_peers import MESSAGE, Receiver, manifest_of

A, B = incarnation_of("a"), incarnation_of("b")


@pytest.fixture(name="directory")
def certificate_directory(tmp_path: Path) -> Path:
    """Create certificates for three nodes and a user."""
    return create_pki(tmp_path / "s", "a", "b", "c", users=("bob",))


@pytest.fixture(name="net")
def empty_net() -> Iterator[Network]:
    """Return a network without members."""
    net = Network()
    yield net
    net.stop()


def load_tls(directory: Path, *, is_permissive: bool = False) -> PeerTls:
    """Load a node's TLS settings from its certificate directory."""
    credentials = Credentials(files_in(directory), directory.name.removeprefix("user-"))
    return PeerTls(credentials, is_permissive=is_permissive)


def exchange_append(net: Network, sender: str, recipient: str) -> None:
    """Send appends until one is acknowledged. A slow handshake can make the transport drop one."""
    node = net.nodes[sender]
    response_count = len(node.of_type(AppendEntriesResponse))

    def is_acknowledged() -> bool:
        node.transport.send([append(sender, recipient)])
        responses = node.of_type(AppendEntriesResponse)[response_count:]
        return any(response.sender == recipient for response in responses)

    node.wait_until(is_acknowledged)


def test_nodes_with_certificates_communicate(net: Network, directory: Path) -> None:
    """In both directions, and also when dialing an address without an expected ID."""
    for name in "ab":
        net.tls[name] = load_tls(directory / name)
        net.add(name)
    net.share_members()
    exchange_append(net, "a", "b")
    exchange_append(net, "b", "a")
    identity = net.nodes["a"].transport.identify(net.members["b"].address, 5)
    assert identity.member_id == "b"


def test_large_entries_arrive_whole(net: Network, directory: Path) -> None:
    """They exceed the windows and the socket's buffer, so they are sent in several steps."""
    for name in "ab":
        net.tls[name] = load_tls(directory / name)
        net.add(name)
    net.share_members()
    exchange_append(net, "a", "b")
    payloads, follower = (bytes(range(251)) * 12_000, b"small"), net.nodes["b"]
    net.nodes["a"].transport.send([append("a", "b", 1, payloads)])

    def received() -> tuple[bytes, ...]:
        appends = follower.of_type(AppendEntries)
        return tuple(entry.payload for each in appends for entry in each.entries if entry.index > 1)

    follower.wait_until(lambda: len(received()) == len(payloads))
    assert received() == payloads


def test_wrong_node_at_the_address_is_rejected_and_both_sides_log_it(
    net: Network, directory: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "anchor.transport")
    for name in "ac":
        net.tls[name] = load_tls(directory / name)
        net.add(name)
    address = net.members["c"].address
    net.nodes["a"].transport.set_members([Member("b", address, "", B)])
    net.nodes["a"].transport.send([append("a", "b")])
    reason = f"expected b at {address}, but its certificate is for c"
    net.nodes["a"].wait_until(lambda: caplog.text.count(reason) >= 2)
    lines = [record.getMessage() for record in caplog.records if reason in record.getMessage()]
    hint = "check --advertise and --port on both nodes"
    assert set(lines) == {
        f"cannot reach b at {address}: {reason}; {hint}",
        f"'127.0.0.1' rejected this node: {reason}; {hint}",
    }
    assert not net.nodes["c"].received


def requests_from_a() -> dict[str, bytes]:
    """Return a request to b for each method."""
    header = codec.header(CLUSTER, "a", A, "b", B)
    return {
        channels.APPEND_ENTRIES: codec.encode_append(header, append("a", "b")),
        channels.HEARTBEAT: codec.encode_append(header, append("a", "b", payloads=())),
        channels.REQUEST_VOTE: codec.encode_vote(header, RequestVote(1, "a", "b", 0, 0)),
        channels.TIMEOUT_NOW: codec.encode_timeout_now(header, TimeoutNow(1, "a", "b")),
        channels.JOIN: codec.encode_join(header, JoinRequest("x", "h:1", "")),
        channels.INVITE: codec.encode_invite(header),
        channels.REMOVE: codec.encode_remove(header, RemoveRequest("b")),
        channels.ADMIN: codec.encode_admin_request(header, AdminRequest(Promote("x"))),
        channels.IDENTIFY: codec.encode_identify(CLUSTER, "a", A),
        channels.COMPARE_DIGEST: codec.encode_compare_digest(header, 1, b""),
        channels.INSPECT: codec.encode_inspect(header, InspectRequest("status")),
        channels.FORWARD_STREAM: codec.encode_read_index(header, 1, lease=False),
        channels.INSTALL_SNAPSHOT: codec.encode_snapshot_manifest(
            header, MESSAGE, manifest_of((b"x",))
        ),
    }


def test_every_method_rejects_a_sender_that_the_certificate_does_not_cover(
    net: Network, directory: Path
) -> None:
    net.tls["b"] = load_tls(directory / "b")
    b = net.add_node(FakeNode("b"), 0, Receiver())
    b.transport.set_members([Member("a", "127.0.0.1:1", "", A)])
    wires = requests_from_a()
    assert wires.keys() == b.transport._server._methods().keys()
    caller = Caller(net.members["b"].address)
    caller.channel = Channel(caller.channel.address, 1 << 20, load_tls(directory / "c"))
    for path, wire in wires.items():
        assert caller.status_of(path, wire) is Status.PERMISSION_DENIED, path
    caller.close()
    assert not [
        *b.received,
        *b.joins,
        *b.removes,
        *b.admin_requests,
        *b.compared,
        *b.forwarded,
    ]


@pytest.mark.parametrize("certificate", ["a", "any-node"])
def test_a_removed_node_may_send_only_identify_and_the_messages_of_raft(
    net: Network, tmp_path: Path, certificate: str
) -> None:
    """A member that lags must accept a leader that was added again."""
    directory = create_pki(tmp_path / "s", "a", "b", "*")
    net.tls["b"] = load_tls(directory / "b")
    b = net.add_node(FakeNode("b"), 0, Receiver())
    b.transport.set_members([Member("a", "127.0.0.1:1", "", A)])  # as just after the removal
    b.transport.set_barred({"a"}.__contains__)
    caller = Caller(net.members["b"].address)
    tls = PeerTls(Credentials(files_in(directory / certificate), "a"), is_permissive=False)
    caller.channel = Channel(caller.channel.address, 1 << 20, tls)
    denied = set()
    for path, wire in requests_from_a().items():
        responses, outbox = caller.open(path, wire)
        outbox.close()
        try:
            list(responses)
        except CallFailed as error:
            denied |= {path} if "has removed a" in error.detail else set()
    caller.close()
    requests = {
        channels.INVITE, channels.REMOVE, channels.ADMIN, channels.COMPARE_DIGEST,
        channels.INSPECT, channels.FORWARD_STREAM,
    }  # fmt: skip
    assert (denied, len(b.joins)) == ((requests, 0) if certificate == "a" else (set(), 1))
    assert {type(each) for each in b.received} == {AppendEntries, RequestVote, TimeoutNow}


def test_invitation_needs_a_certificate_and_the_incarnation_even_if_permissive(
    net: Network, directory: Path
) -> None:
    net.tls["a"] = load_tls(directory / "a")
    net.tls["b"] = load_tls(directory / "b", is_permissive=True)
    for name in "abc":
        net.add(name)
    secure, plain = net.nodes["a"].transport, net.nodes["c"].transport
    address = net.members["b"].address
    node = plain.identify(address, 5)
    assert secure.invite(address, node, 5).obstacle == f"a of {CLUSTER}"
    with pytest.raises(CallRejected, match="only over TLS"):
        plain.invite(address, node, 5)
    for incarnation in (0, B + 1):
        with pytest.raises(CallRejected, match="incarnation"):
            secure.invite(address, replace(node, incarnation=incarnation), 5)


def test_user_certificate_of_the_same_ca_is_rejected(
    net: Network, directory: Path, caplog: pytest.LogCaptureFixture
) -> None:
    net.tls["b"] = load_tls(directory / "b")
    net.add("b")
    impostor = load_tls(directory / "a")
    pair = directory / "user-bob"
    impostor._credentials.current.to_nodes.load_cert_chain(pair / "client.crt", pair / "client.key")
    channel = Channel(net.members["b"].address, 1 << 20, impostor)
    with pytest.raises(CallFailed, match=r"rejected this node: not a node certificate: .*user:bob"):
        channel.call(channels.IDENTIFY, codec.encode_identify(CLUSTER, "a", A), 5)
    channel.close()
    assert "not a node certificate: it is for urn:anchor:user:bob" in caplog.text


def test_plaintext_peer_is_rejected_whichever_side_dials(
    net: Network, directory: Path, caplog: pytest.LogCaptureFixture
) -> None:
    net.tls["b"] = load_tls(directory / "b")
    plain, encrypted = net.add("a"), net.add("b")
    with pytest.raises(Exception, match="the peer requires TLS"):
        plain.transport.identify(net.members["b"].address, 5)
    assert "rejected '127.0.0.1': the peer does not use TLS" in caplog.text
    with pytest.raises(Exception, match="does not use TLS; start it with --secure"):
        encrypted.transport.identify(net.members["a"].address, 5)


def test_client_without_certificate_can_read_the_alert_after_sending_data(
    net: Network, directory: Path
) -> None:
    """It may have mistaken the peer port for the client port."""
    net.tls["b"] = load_tls(directory / "b")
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


def test_permissive_node_communicates_with_plaintext_and_tls_nodes(
    net: Network, directory: Path
) -> None:
    net.tls["b"] = load_tls(directory / "b", is_permissive=True)
    net.tls["c"] = load_tls(directory / "c")
    for name in "abc":
        net.add(name)
    net.share_members()
    for one, other in ("ab", "ba", "bc", "cb"):
        exchange_append(net, one, other)


def test_permissive_node_uses_tls_as_soon_as_a_plaintext_peer_requires_it(
    net: Network, directory: Path
) -> None:
    net.tls["b"] = load_tls(directory / "b", is_permissive=True)
    (port,) = free_ports(1)
    plain, permissive = net.add("a", port).transport, net.add("b").transport
    address = net.members["a"].address
    assert permissive.identify(address, 30).member_id == "a"
    plain.stop(0.2)
    net.tls["a"] = load_tls(directory / "a")
    net.add("a", port)
    assert permissive.identify(address, 30).member_id == "a"


def test_reloaded_certificates_apply_only_to_new_connections(
    net: Network, directory: Path, tmp_path: Path
) -> None:
    for name in "ab":
        net.tls[name] = load_tls(directory / name)
        net.add(name)
    net.share_members()
    exchange_append(net, "a", "b")
    other = create_pki(tmp_path / "other", "a", "b", "c")
    for name in "ab":
        shutil.copytree(other / name, directory / name, dirs_exist_ok=True)
        for _ in range(2):
            net.tls[name]._credentials.reload_if_changed()
    exchange_append(net, "a", "b")
    late = Channel(net.members["b"].address, 1 << 20, load_tls(directory / "c"))
    with pytest.raises(CallFailed, match="directories from the same `secure new`"):
        late.call(channels.IDENTIFY, codec.encode_identify(CLUSTER, "c", 1), 5)
    late.close()
    channel = Channel(net.members["b"].address, 1 << 20, load_tls(other / "c"))
    assert channel.call(channels.IDENTIFY, codec.encode_identify(CLUSTER, "c", 1), 5)
    channel.close()


def test_silent_connections_beyond_the_limit_do_not_lock_out_members(
    net: Network, directory: Path
) -> None:
    for name in "ab":
        net.tls[name] = load_tls(directory / name)
        net.add(name)
    net.share_members()
    host, port = net.members["b"].address.split(":")
    silent = [socket.create_connection((host, int(port))) for _ in range(400)]
    for each in silent[-100:]:
        each.sendall(PREFACE)  # these get the "requires TLS" error
    exchange_append(net, "a", "b")
    for each in silent:
        each.close()
