"""The data types and interfaces of a snapshot transfer.

A snapshot is a set of files and a manifest that lists them. The files are sent in manifest order,
in chunks of at most ``MAX_CHUNK_BYTES``. The node implements the source on the sending side, and
the receiver and its sinks on the receiving side.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from anchor.raft.messages import InstallSnapshot

MAX_CHUNK_BYTES = 1 << 20


@dataclass(frozen=True, slots=True)
class SnapshotFile:
    """A file of a snapshot. ``name`` has no directory; ``checksum`` has 16 or 32 bytes."""

    name: str
    size_bytes: int
    checksum: bytes


@dataclass(frozen=True, slots=True, order=True)
class SnapshotPosition:
    """The position of the next byte: an index into the manifest's files, and an offset."""

    file: int = 0
    offset: int = 0


@dataclass(frozen=True, slots=True)
class SnapshotManifest:
    """The files of a snapshot, in the order in which they are sent."""

    format_version: int
    files: tuple[SnapshotFile, ...]

    def normalize(self, position: SnapshotPosition) -> SnapshotPosition:
        """Advance a position past complete files, including empty ones."""
        file, offset = position.file, position.offset
        while file < len(self.files) and offset >= self.files[file].size_bytes:
            file, offset = file + 1, 0
        return SnapshotPosition(file, offset)

    def is_complete(self, position: SnapshotPosition) -> bool:
        """Return whether the position is at the end of the last file."""
        return self.normalize(position).file >= len(self.files)


class SnapshotSource(Protocol):
    """The sender's files, which must not change during the transfer."""

    @property
    def manifest(self) -> SnapshotManifest:
        """The files to send."""

    def read(self, position: SnapshotPosition, size_bytes: int) -> bytes:
        """Read exactly this many bytes of one file. May block, but only this greenlet."""


class SnapshotSink(Protocol):
    """The receiver's side of one transfer. Any method may raise ``SnapshotRejected``."""

    @property
    def position(self) -> SnapshotPosition:
        """Where to resume. It is past the start if part of this snapshot was received before."""

    def write(self, position: SnapshotPosition, content: bytes) -> None:
        """Store a chunk. Positions are contiguous. May block this greenlet."""

    def finish(self) -> None:
        """Verify all checksums and make the files durable, before the core gets the message."""

    def suspend(self) -> None:
        """Keep the received data of an interrupted transfer, so that it can be resumed."""


class SnapshotReceiver(Protocol):
    """Creates a sink for each incoming snapshot. There is one transfer at a time."""

    def receive(self, message: InstallSnapshot, manifest: SnapshotManifest) -> SnapshotSink:
        """Start or resume a transfer. Raises ``SnapshotRejected``, e.g. for its size or format."""
