"""Peer messages, passed through the codec to the component that handles them.

An input is a byte that selects the decoder, followed by the message.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from anchor.node.membership.removal_check import parse_report
from anchor.raft import Message
from anchor.storage import checked_file
from anchor.transport import (
    AdminRequest,
    AdminResponse,
    ForwardRequest,
    Identification,
    SnapshotManifest,
    codec,
    requests,
)
from tests.fuzzing.mutators.choices import Choices
from tests.fuzzing.support import recording
from tests.fuzzing.support.peer_messages import sample_messages
from tests.fuzzing.target import Target, kind_of
from tests.fuzzing.targets import batches
from tests.fuzzing.targets.member import Scenario

DECODERS = sorted(name for name in dir(codec) if name.startswith("decode_"))


@contextmanager
def open_target(recorded: Path | None = None) -> Iterator[Target]:
    """Yield the target, with the messages of a cluster as seeds."""
    messages = [*sample_messages(), *([] if recorded is None else recording.calls(recorded))]
    yield Target(fuzz, [seed_of(name, wire) for name, wire in messages], head_bytes=1)


def seed_of(decoder: str, wire: bytes) -> bytes:
    """Return the input that passes these bytes to this decoder."""
    return bytes([DECODERS.index(decoder)]) + wire


def fuzz(data: bytes) -> set[str]:
    """Decode and handle a message. Declared: Malformed, and the handler's own errors."""
    if not data:
        return set()
    name = DECODERS[data[0] % len(DECODERS)]
    try:
        decoded = getattr(codec, name)(data[1:])
    except codec.Malformed as error:
        return {f"{name}: {kind_of(error)}"}
    labels = {name}
    for part in decoded if type(decoded) is tuple else (decoded,):
        labels |= {f"{name}: {label}" for label in _handle(part)}
    return labels


def _handle(part: object) -> set[str]:
    """Pass a decoded message to its handler, and return the outcome labels."""
    match part:
        case Message():
            return _recorded(part)
        case ForwardRequest():
            return set().union(*map(batches.fuzz, part.batches))
        case Identification():
            return {"a report" if parse_report(part, "c1u57e4") else "no report"}
        case SnapshotManifest():
            return _files(part)
        case AdminRequest(request):
            return _handle_admin_request(request)
    return set()


def _recorded(message: Message) -> set[str]:
    """Deliver a Raft message, then encode a header for every member that the core knows."""
    scenario = Scenario(Choices(b"\1"))
    scenario.receive(message)
    for member in scenario.server.raft.configuration.members.values():
        codec.header("c1u57e4", "n1", 7, member.id, member.incarnation)
    return scenario.labels


def _files(manifest: SnapshotManifest) -> set[str]:
    """Declared: ValueError."""
    try:
        for file in manifest.files:
            checked_file(file.name, file.size_bytes, file.checksum.hex())
    except ValueError as error:
        return {kind_of(error)}
    return {"files"}


def _handle_admin_request(request: requests.AdminOperation) -> set[str]:
    """Check that a response that quotes the request can be encoded."""
    if isinstance(request, requests.Replace):
        texts = [f"{each.id} {each.address} {each.http_address}" for each in request.targets]
    else:
        texts = [request.member_id]
    codec.encode_response(AdminResponse("not_a_member", " ".join(texts)))
    return {type(request).__name__}
