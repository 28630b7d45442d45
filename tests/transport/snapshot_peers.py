"""The sender and the receiver of a snapshot transfer."""

from __future__ import annotations

import hashlib
from collections.abc import Callable

from anchor.raft.configuration import Configuration, Member
from anchor.raft.messages import InstallSnapshot, InstallSnapshotResponse, Message, SnapshotMetadata
from anchor.transport import SnapshotFile, SnapshotManifest, SnapshotPosition, SnapshotRejected
from tests.support.transport.harness import FakeNode

CONFIGURATION = Configuration({"b": Member("b", "h:1", "", 7)}, frozenset({"b"}))
MESSAGE = InstallSnapshot(3, "a", "b", SnapshotMetadata(90, 2, CONFIGURATION, 5), 4)
CONTENTS = (b"", b"small", bytes(range(256)) * 10_000, b"", b"x" * (1 << 20), b"")


def manifest_of(contents: tuple[bytes, ...]) -> SnapshotManifest:
    """Build a manifest with one numbered file for each content."""
    return SnapshotManifest(
        1,
        tuple(
            SnapshotFile(f"{number}.sst", len(content), hashlib.sha256(content).digest())
            for number, content in enumerate(contents)
        ),
    )


class Source:
    """Files in memory. ``before_read`` lets a test inject a fault."""

    def __init__(self, contents: tuple[bytes, ...] = CONTENTS) -> None:
        self.contents = contents
        self.reads: list[SnapshotPosition] = []
        self.before_read: Callable[[int], None] = lambda _count: None

    @property
    def manifest(self) -> SnapshotManifest:
        """The files to send."""
        return manifest_of(self.contents)

    def read(self, position: SnapshotPosition, size_bytes: int) -> bytes:
        """Record the read and return the bytes."""
        self.reads.append(position)
        self.before_read(len(self.reads))
        return self.contents[position.file][position.offset : position.offset + size_bytes]


class Sink:
    """Stores the received files in memory."""

    def __init__(self, manifest: SnapshotManifest) -> None:
        self.manifest = manifest
        self.files = [bytearray() for _ in manifest.files]
        self.position = SnapshotPosition()
        self.suspended = 0
        self.finished = 0

    def write(self, position: SnapshotPosition, content: bytes) -> None:
        """Append the chunk."""
        assert len(self.files[position.file]) == position.offset
        self.files[position.file] += content
        self.position = SnapshotPosition(position.file, position.offset + len(content))

    def finish(self) -> None:
        """Verify the checksums."""
        for file, kept in zip(self.manifest.files, self.files, strict=True):
            if hashlib.sha256(kept).digest() != file.checksum:
                self.position = SnapshotPosition()
                self.files = [bytearray() for _ in self.manifest.files]
                raise SnapshotRejected(f"{file.name} is damaged")
        self.finished += 1

    def suspend(self) -> None:
        """Count the interruption."""
        self.suspended += 1


class Receiver:
    """Reuses the last sink if the manifest is the same."""

    def __init__(self) -> None:
        self.sinks: list[Sink] = []

    def receive(self, message: InstallSnapshot, manifest: SnapshotManifest) -> Sink:
        """Start or resume a transfer."""
        if manifest.format_version != 1:
            raise SnapshotRejected(f"format {manifest.format_version} is not known here")
        assert message.snapshot == MESSAGE.snapshot
        if not self.sinks or self.sinks[-1].manifest != manifest:
            self.sinks.append(Sink(manifest))
        return self.sinks[-1]


class Follower(FakeNode):
    """A node whose core accepts every snapshot."""

    installs_snapshots = True

    def on_message(self, message: Message) -> None:
        """Record the message, and acknowledge a snapshot."""
        super().on_message(message)
        if isinstance(message, InstallSnapshot) and self.installs_snapshots:
            index = message.snapshot.last_included_index
            self.transport.send([InstallSnapshotResponse(3, "b", "a", True, index, message.epoch)])
