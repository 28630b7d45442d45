"""Encoding of snapshot transfers. Every decoder raises Malformed for invalid input."""

from __future__ import annotations

import re
from typing import NamedTuple

from anchor.raft.configuration import Configuration
from anchor.raft.messages import (
    InstallSnapshot,
    InstallSnapshotResponse,
    SnapshotMetadata,
)
from anchor.transport import raft_pb2
from anchor.transport.codec.header import (
    Header,
    Malformed,
    check_indexes,
    check_term,
    parse,
)
from anchor.transport.snapshots import (
    MAX_CHUNK_BYTES,
    SnapshotFile,
    SnapshotManifest,
    SnapshotPosition,
)

_PLAIN_NAME = re.compile(r"[A-Za-z0-9_-][A-Za-z0-9._-]{0,254}")
_MAX_FILES = 100_000


class SnapshotResult(NamedTuple):
    """The receiver's Raft response, or None and the position at which to resume."""

    response: InstallSnapshotResponse | None
    position: SnapshotPosition


def encode_snapshot_manifest(
    header: Header, message: InstallSnapshot, manifest: SnapshotManifest
) -> bytes:
    """Encode the first message of a transfer: the snapshot's metadata and file list."""
    snapshot = message.snapshot
    return raft_pb2.InstallSnapshotRequest(
        header=header,
        term=message.term,
        session=message.epoch,
        manifest=raft_pb2.SnapshotManifest(
            format_version=manifest.format_version,
            last_included_index=snapshot.last_included_index,
            last_included_term=snapshot.last_included_term,
            configuration=snapshot.configuration.encode(),
            configuration_index=snapshot.configuration_index,
            files=[
                raft_pb2.SnapshotFile(name=f.name, size_bytes=f.size_bytes, checksum=f.checksum)
                for f in manifest.files
            ],
        ),
    ).SerializeToString()


def decode_snapshot_manifest(wire: bytes) -> tuple[Header, InstallSnapshot, SnapshotManifest]:
    """Decode the first message of a transfer.

    File names must be plain: path separators and leading dots are rejected.
    """
    request = parse(raft_pb2.InstallSnapshotRequest, wire)
    if request.WhichOneof("part") != "manifest":
        raise Malformed("the snapshot does not begin with its manifest")
    manifest = request.manifest
    check_term(request.term)
    check_indexes(last_included_index=manifest.last_included_index)
    if not 0 < manifest.last_included_term <= request.term:
        raise Malformed(f"the snapshot has an impossible term {manifest.last_included_term}")
    if not manifest.configuration_index <= manifest.last_included_index:
        raise Malformed("a snapshot older than its configuration")
    try:
        configuration = Configuration.decode(manifest.configuration)
    except ValueError as error:
        raise Malformed(f"the snapshot's configuration cannot be decoded: {error}") from None
    message = InstallSnapshot(
        request.term,
        request.header.sender,
        request.header.recipient,
        SnapshotMetadata(
            manifest.last_included_index,
            manifest.last_included_term,
            configuration,
            manifest.configuration_index,
        ),
        request.session,
    )
    return (
        request.header,
        message,
        SnapshotManifest(manifest.format_version, _decode_files(manifest)),
    )


def _decode_files(manifest: raft_pb2.SnapshotManifest) -> tuple[SnapshotFile, ...]:
    if len(manifest.files) > _MAX_FILES:
        raise Malformed(f"a snapshot of {len(manifest.files)} files")
    files = tuple(SnapshotFile(f.name, f.size_bytes, f.checksum) for f in manifest.files)
    for file in files:
        if not _PLAIN_NAME.fullmatch(file.name) or len(file.checksum) not in (16, 32):
            raise Malformed(f"the snapshot has an invalid file {file.name[:64]!r}")
        check_indexes(size_bytes=file.size_bytes)
    if len({file.name for file in files}) != len(files):
        raise Malformed("the snapshot has duplicate file names")
    return files


def encode_snapshot_chunk(position: SnapshotPosition, content: bytes) -> bytes:
    """Encode a chunk of one file. Only the first message of a transfer has a header."""
    chunk = raft_pb2.SnapshotChunk(file=position.file, offset=position.offset, content=content)
    return raft_pb2.InstallSnapshotRequest(chunk=chunk).SerializeToString()


def decode_snapshot_chunk(wire: bytes) -> tuple[SnapshotPosition, bytes]:
    """Decode a chunk of one file."""
    request = parse(raft_pb2.InstallSnapshotRequest, wire)
    if request.WhichOneof("part") != "chunk":
        raise Malformed("a snapshot with two manifests")
    chunk = request.chunk
    if not 0 < len(chunk.content) <= MAX_CHUNK_BYTES:
        raise Malformed(f"a snapshot chunk of {len(chunk.content)} bytes")
    return SnapshotPosition(chunk.file, chunk.offset), chunk.content


def encode_snapshot_result(header: Header, result: SnapshotResult) -> bytes:
    """Encode the Raft response or the resume position."""
    response = result.response
    wire = raft_pb2.InstallSnapshotResponse(
        header=header,
        incomplete=response is None,
        resume_file=result.position.file,
        resume_offset=result.position.offset,
    )
    if response is not None:
        wire.term = response.term
        wire.session = response.epoch
        wire.success = response.success
        wire.match_index = response.match_index
    return wire.SerializeToString()


def decode_snapshot_result(wire: bytes) -> tuple[Header, SnapshotResult]:
    """Decode the Raft response or the resume position."""
    result = parse(raft_pb2.InstallSnapshotResponse, wire)
    position = SnapshotPosition(result.resume_file, result.resume_offset)
    if result.incomplete:
        return result.header, SnapshotResult(None, position)
    check_term(result.term)
    check_indexes(match_index=result.match_index)
    response = InstallSnapshotResponse(
        result.term,
        result.header.sender,
        result.header.recipient,
        result.success,
        result.match_index,
        result.session,
    )
    return result.header, SnapshotResult(response, position)
