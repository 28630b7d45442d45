"""Receives a leader's snapshot, verifies it and prepares it for installation.

All slow work happens before the Raft core learns of the snapshot. By then the files are verified
and durable, and open as a database in a new generation directory. Installing it takes a single
write (``Node.install``).
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from anchor.node.snapshots.verification import verify_checksums
from anchor.node.sync import in_thread
from anchor.replica.errors import Stopping
from anchor.storage import (
    SNAPSHOT_FORMAT,
    CorruptionError,
    SnapshotManifest,
    SnapshotStaging,
    StorageError,
    checked_file,
)
from anchor.transport import SnapshotPosition, SnapshotRejected

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor import transport
    from anchor.raft import InstallSnapshot, SnapshotMetadata
    from anchor.storage import DataDirectory, Installation

_log = logging.getLogger("anchor.snapshot")


SPACE_CHECK_BYTES = 1 << 20  # free space is checked after this many bytes were written


class SnapshotInbox:
    """A node's ``transport.SnapshotReceiver``. It handles one transfer at a time."""

    def __init__(self, directory: DataDirectory) -> None:
        self._directory = directory
        self._sink: IncomingSnapshot | None = None
        # The node sets this to ``Snapshots.run_exclusive``, which serializes file operations.
        self.run_exclusive: Callable[[Callable[[], None]], None] = in_thread

    def receive(
        self, message: InstallSnapshot, manifest: transport.SnapshotManifest
    ) -> IncomingSnapshot:
        """Start a transfer, or resume the same one. Raises SnapshotRejected."""
        parsed = self._parse_manifest(message.snapshot, manifest)
        sink = self._sink
        snapshots = self._directory.snapshots
        if sink is not None and sink.is_usable and sink.manifest == parsed:
            needed = sink.needed_bytes
            if not self._has_space(needed):
                self.discard()
                raise self._no_space_error(needed)
            sink.is_suspended = False
            return sink
        self.discard()
        needed = parsed.size_bytes + snapshots.install_bytes(parsed)
        try:
            if not self._has_space(needed):
                self.run_exclusive(snapshots.prune_for_new)
            if not self._has_space(needed):
                raise self._no_space_error(needed)
            self._sink = IncomingSnapshot(self._directory, parsed, message.sender)
        except (StorageError, Stopping) as error:
            raise SnapshotRejected(str(error)) from None
        return self._sink

    def _available_bytes(self) -> int:
        """Return the free bytes above the reserve."""
        return max(0, self._directory.free_bytes() - self._directory.disk.reserve_bytes())

    def _has_space(self, needed: int) -> bool:
        return needed <= self._available_bytes()

    def _no_space_error(self, needed: int) -> SnapshotRejected:
        available = self._available_bytes()
        return SnapshotRejected(
            f"the snapshot needs {needed} bytes, but only {available} are available"
        )

    def _parse_manifest(
        self, metadata: SnapshotMetadata, manifest: transport.SnapshotManifest
    ) -> SnapshotManifest:
        if manifest.format_version != SNAPSHOT_FORMAT:
            raise SnapshotRejected(f"format {manifest.format_version} is not supported")
        try:
            files = tuple(
                checked_file(file.name, file.size_bytes, file.checksum.hex())
                for file in manifest.files
            )
        except ValueError as error:
            raise SnapshotRejected(str(error)) from None
        if len({file.name for file in files}) < len(files):
            raise SnapshotRejected("two of its files have the same name")
        return SnapshotManifest(self._directory.identity.cluster_id, metadata, files)

    def take(self, metadata: SnapshotMetadata) -> Installation:
        """Hand over the prepared snapshot, once. Non-blocking; raises StorageError."""
        sink = self._sink
        if sink is None or sink.installation is None or sink.manifest.metadata != metadata:
            raise StorageError(f"the snapshot of entry {metadata.last_included_index} is missing")
        self._sink = None
        return sink.installation

    def discard(self) -> None:
        """Delete the received files unless the core has taken them. Blocks this greenlet."""
        sink, self._sink = self._sink, None
        if sink is not None:
            sink.discard()

    @property
    def has_files(self) -> bool:
        """Whether files have been received that are neither installed nor discarded."""
        return self._sink is not None and self._sink.is_usable

    def discard_if_interrupted(self) -> bool:
        """Delete a transfer that waits to be resumed; True if none is left. Blocks the greenlet."""
        sink = self._sink
        if sink is not None and sink.is_suspended and sink.installation is None:
            self.discard()
        return not self.has_files

    def discard_if_overtaken(self, applied_index: int) -> None:
        """Delete a prepared snapshot that the applied log has overtaken. Blocks this greenlet."""
        sink = self._sink
        if (
            sink is not None
            and sink.installation is not None
            and sink.manifest.metadata.last_included_index <= applied_index
        ):
            self.discard()


class IncomingSnapshot:
    """The ``transport.SnapshotSink`` of one snapshot. It survives reconnections."""

    def __init__(self, directory: DataDirectory, manifest: SnapshotManifest, sender: str) -> None:
        self._sender = sender
        self.manifest = manifest
        self.installation: Installation | None = None
        self.is_usable = True
        self.is_suspended = False
        self._directory = directory
        self._unchecked_bytes = 0  # written since free space was last checked
        self._published: SnapshotMetadata | None = None  # the snapshot that this transfer created
        if directory.raise_format(manifest.metadata.configuration.protocol_version):
            in_thread(directory.sync_format)
        self._staging = in_thread(lambda: SnapshotStaging(directory.snapshots, manifest))

    @property
    def position(self) -> SnapshotPosition:
        """The file and offset of the next byte."""
        return SnapshotPosition(self._staging.file, self._staging.offset)

    @property
    def needed_bytes(self) -> int:
        """The disk space needed for the remaining files and for the state built from them."""
        if self.installation is not None:
            return 0
        install_bytes = self._directory.snapshots.install_bytes(self.manifest)
        return self._staging.missing_bytes + install_bytes

    def write(self, position: SnapshotPosition, content: bytes) -> None:  # noqa: ARG002 - always the next byte
        """Append the chunk. Raises SnapshotRejected if it is corrupt or the disk is full."""
        self._unchecked_bytes += len(content)
        if self._unchecked_bytes >= SPACE_CHECK_BYTES:
            self._unchecked_bytes = 0
            self._check_reserve()
        try:
            in_thread(lambda: self._staging.write(content))
        except CorruptionError as error:  # the leader sends that file again
            raise SnapshotRejected(f"{error.path.name} {error.detail}") from None
        except StorageError as error:
            self.discard()
            raise SnapshotRejected(str(error)) from None

    def _check_reserve(self) -> None:
        """Abort if the disk has filled up meanwhile, because the node needs some space itself."""
        free = self._directory.free_bytes()
        if free < self._directory.disk.flush_reserve_bytes:
            self.discard()
            raise SnapshotRejected(f"the disk has filled up: {free} bytes are free")

    def finish(self) -> None:
        """Verify and publish the snapshot, and prepare a state from it. Raises SnapshotRejected."""
        if self.installation is None:
            try:
                self._verify()
                with self._directory.snapshots.holding(self.manifest.metadata):
                    self.installation = in_thread(self._prepare)
            except StorageError as error:
                self.discard()
                raise SnapshotRejected(str(error)) from None

    def _verify(self) -> None:
        """Reject files that match the sender's hashes, but were damaged before it hashed them."""
        try:
            verify_checksums(self._directory.snapshots.receiving_path())
        except CorruptionError as error:
            if not self.is_usable:  # This node is stopping, and has deleted the files.
                raise StorageError("the transfer was cancelled") from None
            reason = f"the snapshot of {self._sender} is damaged: {error.path.name}: {error.detail}"
            _log.warning("%s; keeping this node's data; check the disk of %s", reason, self._sender)
            raise StorageError(reason) from None

    def suspend(self) -> None:
        """Keep the received data, so that the transfer can be resumed."""
        self.is_suspended = True

    def discard(self) -> None:
        """Delete everything of a transfer that will not be installed. Blocks this greenlet."""
        self.is_usable = False
        installation = self.installation
        if installation is not None:
            in_thread(lambda: self._directory.abandon(installation))
        in_thread(self._unpublish)
        in_thread(self._staging.discard)

    def _prepare(self) -> Installation:
        snapshots = self._directory.snapshots
        is_new = snapshots.find(self.manifest.metadata) is None
        snapshot = self._staging.finish()
        if is_new:  # otherwise it is this node's own snapshot, which must stay
            self._published = snapshot.metadata
        try:
            return self._directory.prepare(snapshot)
        except CorruptionError:
            snapshots.discard(snapshot.metadata)  # so that it is not sent to another member
            raise
        except BaseException:  # such as a full disk; a retry needs the space
            self._unpublish()
            raise

    def _unpublish(self) -> None:
        """Delete the snapshot that this transfer created, unless the log now refers to it."""
        published, self._published = self._published, None
        if published is not None and published != self._directory.log.snapshot():
            self._directory.snapshots.discard(published)
