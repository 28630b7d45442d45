"""Sample peer messages in wire format, each with the name of its decoder.

The Raft messages come from a simulated cluster that elects a leader, commits entries, changes
members, transfers leadership and sends a snapshot. The other peer requests are built by hand.
"""

from __future__ import annotations

from collections.abc import Iterable

from anchor.raft import (
    AppendEntries,
    AppendEntriesResponse,
    InstallSnapshot,
    InstallSnapshotResponse,
    Message,
    RequestVote,
    RequestVoteResponse,
    TimeoutNow,
)
from anchor.transport import (
    AdminRequest,
    AdminResponse,
    Identification,
    InspectRequest,
    InspectResponse,
    JoinRequest,
    JoinResponse,
    RemoveRequest,
    RemoveResponse,
    SnapshotFile,
    SnapshotManifest,
    SnapshotPosition,
    TargetMember,
    codec,
    requests,
)
from tests.fuzzing.targets.batches import FORWARDED
from tests.support.raft.harness import Cluster, configuration

HEADER = codec.header("c1u57e4", "n2", 2**63 + 5, "n1", 7)
FILES = SnapshotManifest(
    1, (SnapshotFile("000009.sst", 99, b"s" * 32), SnapshotFile("CURRENT", 16, b"c" * 32))
)
NAMES: dict[type[Message], str] = {
    AppendEntries: "append",
    RequestVote: "vote",
    RequestVoteResponse: "vote_response",
    TimeoutNow: "timeout_now",
}
ADMIN_REQUESTS: list[requests.AdminOperation] = [
    requests.Promote("n4"),
    requests.Transfer(),
    requests.Replace((TargetMember("n4", "h:1", "h:2", voter=True),), force=True),
    requests.Move("n4", 9, "h:1", "h:2"),
    requests.PlanMove("n2", "h:3"),
]


def sample_messages(header: codec.Header = HEADER) -> list[tuple[str, bytes]]:
    """Return (decoder name, bytes) samples of every kind of message."""
    raft_messages = [_encoded(header, message) for message in _raft_messages()]
    others = [*_peer_requests(header), *_membership_messages(header)]
    return raft_messages + [(f"decode_{name}", wire) for name, wire in others]


def _raft_messages() -> list[Message]:
    cluster = Cluster(3)
    cluster.elect("n1")
    cluster.isolate("n3")
    cluster.commit(*[entry.payload for entry in FORWARDED])
    cluster["n1"].compact()
    cluster.heal()
    cluster.run(20)
    cluster["n1"].propose_configuration(configuration(["n1", "n2"], learners=["n3"]))
    cluster.run(5)
    cluster["n1"].transfer_leadership("n2")
    cluster.run(5)
    by_kind: dict[object, Message] = {}
    for message in cluster.network.sent:
        entries = len(message.entries) if isinstance(message, AppendEntries) else 0
        by_kind[type(message), entries, getattr(message, "success", None)] = message
    return list(by_kind.values())


def _encoded(header: codec.Header, message: Message) -> tuple[str, bytes]:
    if isinstance(message, InstallSnapshot):
        wire = codec.encode_snapshot_manifest(header, message, FILES)
        return "decode_snapshot_manifest", wire
    if isinstance(message, InstallSnapshotResponse):
        response = codec.SnapshotResult(message, SnapshotPosition(2, 0))
        return "decode_snapshot_result", codec.encode_snapshot_result(header, response)
    if isinstance(message, AppendEntriesResponse):
        return "decode_append_response", codec.AppendResponseEncoder(header).encode(message)
    name = NAMES[type(message)]
    return f"decode_{name}", getattr(codec, f"encode_{name}")(header, message)


def _peer_requests(header: codec.Header) -> Iterable[tuple[str, bytes]]:
    batches = [entry.payload for entry in FORWARDED]
    yield "forward", codec.encode_proposal(header, 3, batches)
    yield "forward", codec.encode_read_index(header, 4, lease=True)
    yield "snapshot_chunk", codec.encode_snapshot_chunk(SnapshotPosition(1, 16), b"MANIFEST-4\n")
    yield "compare_digest", codec.encode_compare_digest(header, 7, b"d" * 16)
    yield "digest", codec.encode_digest(header, b"d" * 16)
    yield "inspect", codec.encode_inspect(header, InspectRequest("status"))
    yield "inspect_response", codec.encode_response(InspectResponse(b"{}"))
    yield "identify", codec.encode_identify("c1u57e4", "n2", 5)
    encoded_configuration = configuration(["n1", "n2"], learners=["n3"]).encode()
    identification = Identification(
        "n2", 5, "c1u57e4", "h:1", "h:2", "0.1", 1, 3, encoded_configuration, 4, True, ("n1",)
    )
    yield "identification", codec.encode_identification(identification)


def _membership_messages(header: codec.Header) -> Iterable[tuple[str, bytes]]:
    yield "join", codec.encode_join(header, JoinRequest("n4", "h:1", "h:2", 9, voter=True))
    for admin_request in ADMIN_REQUESTS:
        request = AdminRequest(admin_request, forwarded=True)
        yield "admin_request", codec.encode_admin_request(header, request)
    yield "admin_response", codec.encode_response(AdminResponse("not_a_member", "no"))
    yield (
        "join_response",
        codec.encode_response(JoinResponse("", "", "c1u57e4", "n1", "h:1", True)),
    )
    yield "remove", codec.encode_remove(header, RemoveRequest("n3"))
    yield "invite", codec.encode_invite(header)
    yield "remove_response", codec.encode_response(RemoveResponse("last_voter", "no"))
