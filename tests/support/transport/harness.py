"""Real transports on loopback, with fake nodes that record what they receive."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from queue import Queue

from anchor.http2.grpc_framing import CallFailed
from anchor.raft.configuration import Member
from anchor.raft.entry import Entry, EntryKind
from anchor.raft.errors import InvalidMessage
from anchor.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    Message,
    RequestVote,
    RequestVoteResponse,
)
from anchor.raft.peer_acks import AckedState
from anchor.transport import (
    AdminRequest,
    AdminResponse,
    CompareDigest,
    ForwardRequest,
    ForwardResponse,
    Identification,
    InspectRequest,
    InspectResponse,
    InviteResponse,
    JoinRequest,
    JoinResponse,
    LocalMember,
    RemoveRequest,
    RemoveResponse,
    SnapshotReceiver,
    Transport,
    TransportOptions,
)
from anchor.transport.mtls import PeerTls
from anchor.transport.outbox import Outbox
from anchor.transport.outgoing.channel import Channel, Stream

CLUSTER = "cluster-of-tests"
TIMEOUT_SECONDS = 60.0  # long enough that only a hang reaches it, even on a busy machine
OPTIONS = TransportOptions(silence_timeout_ms=600, ping_interval_ms=300)


def incarnation_of(member_id: str) -> int:
    """Derive a member's incarnation from its ID."""
    return 1000 + sum(member_id.encode())


def append(
    sender: str,
    recipient: str,
    prev_log_index: int = 0,
    payloads: tuple[bytes, ...] = (b"x",),
    *,
    term: int = 1,
    epoch: int = 1,
    read_round: int = 0,
) -> AppendEntries:
    """Build an AppendEntries as a leader would."""
    entries = tuple(
        Entry(index, term, EntryKind.COMMAND, payload)
        for index, payload in enumerate(payloads, prev_log_index + 1)
    )
    prev_log_term = term if prev_log_index else 0
    return AppendEntries(
        term, sender, recipient, prev_log_index, prev_log_term, entries, 0, read_round, epoch
    )


def acknowledge(message: AppendEntries) -> AppendEntriesResponse:
    """Build a follower's successful response to an append."""
    return AppendEntriesResponse(
        message.term,
        message.recipient,
        message.sender,
        success=True,
        match_index=message.prev_log_index + len(message.entries),
        rejected_index=0,
        conflict_index=0,
        conflict_term=0,
        read_round=message.read_round,
        epoch=message.epoch,
    )


class FakeNode:
    """A TransportHandler that accepts appends, grants votes and records every callback."""

    def __init__(self, member_id: str) -> None:
        self.member_id = member_id
        self.transport: Transport
        self.incarnation = incarnation_of(member_id)
        self.cluster_id = CLUSTER
        self.received: list[Message] = []
        self.ended_appends: list[str] = []
        self.disconnected: list[str] = []
        self.forwarded: list[ForwardRequest] = []
        self.forward_responses: list[ForwardResponse] = []
        self.broken: list[str] = []
        self.joins: list[JoinRequest] = []
        self.removes: list[RemoveRequest] = []
        self.admin_requests: list[AdminRequest] = []
        self.compared: list[CompareDigest] = []
        self.acknowledges_appends = True
        self.grants_votes = True
        self.rejects_messages = False
        self.before_message: Callable[[], object] = lambda: None
        self.before_join: Callable[[], object] = lambda: None
        self._changed = threading.Condition()

    def wait_until[M](
        self, condition: Callable[[], M], timeout_seconds: float = TIMEOUT_SECONDS
    ) -> M:
        """Wait until the condition is true and return its value."""
        deadline = time.monotonic() + timeout_seconds
        with self._changed:
            while not (result := condition()):
                remaining = deadline - time.monotonic()
                assert remaining > 0, f"{self.member_id} timed out; received {self.received[-3:]}"
                self._changed.wait(min(remaining, 0.02))
        return result

    def _record[M](self, records: list[M], item: M) -> None:
        with self._changed:
            records.append(item)
            self._changed.notify_all()

    def of_type[M](self, kind: type[M]) -> list[M]:
        """Return the received messages of this type, in order."""
        return [message for message in self.received if isinstance(message, kind)]

    def on_message(self, message: Message) -> None:
        """Record the message and respond as a cooperative follower."""
        self.before_message()
        if self.rejects_messages:
            raise InvalidMessage("the core finds this invalid")
        self._record(self.received, message)
        if isinstance(message, AppendEntries) and self.acknowledges_appends:
            self.transport.send([acknowledge(message)])
        if isinstance(message, RequestVote) and self.grants_votes:
            granted = RequestVoteResponse(
                message.term,
                message.recipient,
                message.sender,
                vote_granted=True,
                pre_vote=message.pre_vote,
            )
            self.transport.send([granted])

    def on_disconnected(self, member_id: str) -> None:
        """Record the member."""
        self._record(self.disconnected, member_id)

    def on_appends_ended(self, member_id: str) -> None:
        """Record the member."""
        self._record(self.ended_appends, member_id)

    def on_forward(self, request: ForwardRequest, reply: Callable[[ForwardResponse], None]) -> None:
        """Respond to reads with index 70 + request ID, and reject the batch ``refuse me``."""
        if request.request_id:  # not the request that opens each stream
            self._record(self.forwarded, request)
        if request.read_index:
            reply(ForwardResponse(request.request_id, term=3, read_index=70 + request.request_id))
        elif request.batches == (b"refuse me",):
            reply(
                ForwardResponse(request.request_id, "not_leader", leader_id="other-leader", term=3)
            )

    def on_forward_response(self, leader_id: str, response: ForwardResponse) -> None:
        """Record the response."""
        assert leader_id
        self._record(self.forward_responses, response)

    def on_forward_broken(self, leader_id: str) -> None:
        """Record the leader."""
        self._record(self.broken, leader_id)

    def on_join(self, request: JoinRequest, timeout_seconds: float) -> JoinResponse:
        """Accept every join."""
        assert 0 < timeout_seconds <= 60
        self._record(self.joins, request)
        self.before_join()
        return JoinResponse(cluster_id=self.cluster_id, leader_id=self.member_id, promoted=True)

    def on_invite(self, cluster_id: str, sender: str) -> InviteResponse:
        """Decline, and echo the arguments."""
        return InviteResponse(obstacle=f"{sender} of {cluster_id}")

    def on_remove(self, request: RemoveRequest, timeout_seconds: float) -> RemoveResponse:
        """Reject every removal."""
        assert 0 < timeout_seconds <= 60
        self._record(self.removes, request)
        return RemoveResponse("last_voter", "it is the last voter")

    def on_admin_request(self, request: AdminRequest, timeout_seconds: float) -> AdminResponse:
        """Reject every admin request."""
        assert 0 < timeout_seconds <= 60
        self._record(self.admin_requests, request)
        return AdminResponse("not_a_member", "no such member")

    def on_identify(self, incarnation: int) -> Identification:
        """Identify this node, and echo the caller's incarnation as the remembered match index."""
        return Identification(
            self.member_id,
            self.incarnation,
            self.cluster_id,
            "",
            "",
            "test",
            remembered=AckedState(7, incarnation, 5),
            election_timeout_ms=1234,
        )

    def on_inspect(self, request: InspectRequest) -> InspectResponse:
        """Return the parameters as the report."""
        return InspectResponse(request.parameters)

    def on_compare_digest(self, request: CompareDigest) -> bytes | None:
        """Return a digest only for index 7."""
        self._record(self.compared, request)
        return b"digest of 7" if request.applied_index == 7 else None


class ResponseIterator(Iterator[bytes]):
    """A blocking iterator over the responses of a stream. Raises CallFailed if it fails."""

    def __init__(self, channel: Channel, path: str, outbox: Outbox[bytes]) -> None:
        self._responses: Queue[bytes | BaseException] = Queue()
        self._stream = Stream(channel, path, outbox, bytes, self._responses.put)
        threading.Thread(target=self._wait, daemon=True).start()

    def _wait(self) -> None:
        try:
            self._stream.wait()
        except CallFailed as error:
            self._responses.put(error)
        else:
            self._responses.put(StopIteration())

    def __next__(self) -> bytes:
        item = self._responses.get(timeout=TIMEOUT_SECONDS)
        if isinstance(item, BaseException):
            raise item
        return item


class Network:
    """A set of transports on loopback."""

    def __init__(self, options: TransportOptions = OPTIONS) -> None:
        self.options = options
        self.nodes: dict[str, FakeNode] = {}
        self.members: dict[str, Member] = {}
        self.tls: dict[str, PeerTls] = {}  # only for the members that use TLS

    def add(self, member_id: str, port: int = 0) -> FakeNode:
        """Start a fake node. ``share_members`` introduces it to the others."""
        return self.add_node(FakeNode(member_id), port)

    def add_node(
        self, node: FakeNode, port: int = 0, snapshot_receiver: SnapshotReceiver | None = None
    ) -> FakeNode:
        """Start a transport for the given node."""
        member_id = node.member_id
        tls = self.tls.get(member_id)
        local = LocalMember(member_id, node.incarnation, CLUSTER, tls)
        node.transport = Transport(
            local, f"127.0.0.1:{port}", node, self.options, snapshot_receiver
        )
        node.transport.start()
        self.nodes[member_id] = node
        address = f"127.0.0.1:{node.transport.port}"
        self.members[member_id] = Member(member_id, address, "", node.incarnation)
        return node

    def add_remote(self, member_id: str, port: int) -> None:
        """Add a member that runs in another process."""
        self.members[member_id] = Member(
            member_id, f"127.0.0.1:{port}", "", incarnation_of(member_id)
        )

    def share_members(self) -> None:
        """Give every node the full member list."""
        for node in self.nodes.values():
            node.transport.set_members(self.members.values())

    def override_member(self, node: FakeNode, member_id: str, **overrides: object) -> None:
        """Give one node wrong values for a member's fields."""
        members = dict(self.members)
        members[member_id] = replace(members[member_id], **overrides)
        node.transport.set_members(members.values())

    def stop(self) -> None:
        """Stop all transports."""
        for node in self.nodes.values():
            node.transport.stop(0.2)


@contextmanager
def running_network(*member_ids: str, options: TransportOptions = OPTIONS) -> Iterator[Network]:
    """Start transports with these IDs that know each other, and stop them on exit."""
    net = Network(options)
    try:
        for member_id in member_ids:
            net.add(member_id)
        net.share_members()
        yield net
    finally:
        net.stop()
