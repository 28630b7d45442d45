"""The bytes that peers send, through the codec and on to whoever deals with what it makes of them.

An input is a byte that says which decoder reads it, and the wire's bytes.
"""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING

from anchor.node.bootstrap.removal_check import parse_report
from anchor.raft import Message
from anchor.storage import checked_file
from anchor.transport import (
    AdminRequest,
    AdminResponse,
    ForwardRequest,
    Identification,
    SnapshotManifest,
    admin_requests,
    codec,
)
from tests.fuzzing import batches
from tests.fuzzing import heard as recording
from tests.fuzzing.choices import Choices
from tests.fuzzing.conversation import said
from tests.fuzzing.member import Scene
from tests.fuzzing.target import Target, kind_of

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

DECODERS = sorted(name for name in codec.__all__ if name.startswith("decode_"))


@contextmanager
def opened(heard: Path | None = None) -> Iterator[Target]:
    """Begin with what a cluster says."""
    found = [*said(), *([] if heard is None else recording.calls(heard))]
    yield Target(fuzz, [seed_of(name, wire) for name, wire in found], head_bytes=1)


def seed_of(decoder: str, wire: bytes) -> bytes:
    """Write down who is to read these bytes."""
    return bytes([DECODERS.index(decoder)]) + wire


def fuzz(given: bytes) -> set[str]:
    """Any bytes for any decoder. Declared: Malformed; then what the one who is told declares."""
    if not given:
        return set()
    name = DECODERS[given[0] % len(DECODERS)]
    try:
        decoded = getattr(codec, name)(given[1:])
    except codec.Malformed as error:
        return {f"{name}: {kind_of(error)}"}
    seen = {name}
    for part in decoded if type(decoded) is tuple else (decoded,):
        seen |= {f"{name}: {word}" for word in _told(part)}
    return seen


def _told(part: object) -> set[str]:
    """Tell the one whom it concerns, who may refuse it in its own way."""
    match part:
        case Message():
            return _heard(part)
        case ForwardRequest():
            return set().union(*map(batches.fuzz, part.batches))
        case Identification():
            return {"a report" if parse_report(part, "c1u57e4") else "no report"}
        case SnapshotManifest():
            return _files(part)
        case AdminRequest(order):
            return _answered(order)
    return set()


def _heard(message: Message) -> set[str]:
    """Let a member hear it, and then speak to whoever is a member in its eyes."""
    scene = Scene(Choices(b"\1"))
    scene.hear(message)
    for member in scene.server.raft.configuration.members.values():
        codec.header("c1u57e4", "n1", 7, member.id, member.incarnation)
    return scene.seen


def _files(manifest: SnapshotManifest) -> set[str]:
    """Declared: ValueError."""
    try:
        for file in manifest.files:
            checked_file(file.name, file.size_bytes, file.sha256.hex())
    except ValueError as error:
        return {kind_of(error)}
    return {"files"}


def _answered(order: admin_requests.AdminOperation) -> set[str]:
    """Whatever is said of it has to travel back."""
    if isinstance(order, admin_requests.Replace):
        texts = [f"{each.id} {each.address} {each.http_address}" for each in order.targets]
    else:
        texts = [order.member_id]
    codec.encode_admin_response(AdminResponse("not_a_member", " ".join(texts)))
    return {type(order).__name__}
