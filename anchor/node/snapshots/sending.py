"""Snapshots for members that are behind the log: sent while this node leads and goes on serving.

A transfer reads files that stay as they are, in a native thread, chunk by chunk; few chunks are
read at once, and nobody waits for a member whose link is slow.
Meanwhile, and until the member has caught up with the log as it was at the end of the transfer,
the log keeps what it will need next; a member that gets no further loses that, and so does one for
which it would grow larger than the state.

Over a slow link a transfer may take hours, and links fail now and then. So what has begun to arrive
is kept for a while for a member that went away, and goes on when it is back.
"""

from __future__ import annotations

import logging
import os
import time
from typing import TYPE_CHECKING, Protocol

import gevent
from gevent.lock import BoundedSemaphore

from anchor.raft import Role
from anchor.storage import (
    SNAPSHOT_FORMAT,
    TABLE_SUFFIX,
    CorruptionError,
    DiskFullError,
    translate_os,
)
from anchor.transport import (
    SnapshotFile,
    SnapshotManifest,
    SnapshotPosition,
    SnapshotRejected,
    TransportError,
    Unreachable,
)

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from anchor.node.events import Events
    from anchor.node.snapshots.snapshots import SnapshotManager
    from anchor.raft import InstallSnapshot, Raft
    from anchor.storage import Snapshot
    from anchor.transport import Transport

MAX_CONCURRENT_READS = 2  # chunks, of all transfers
POLL_SECONDS = 0.1
RENEWAL_SECONDS = 10.0  # a snapshot is not taken for a member more often than this
CATCH_UP_TIMEOUT_SECONDS = 10.0  # for a member that gets no further with the log after its snapshot
RECONNECT_TIMEOUT_SECONDS = 600.0  # of a member that has part of a snapshot
MIN_BACKOFF_SECONDS = 1.0  # after a transfer that failed; then twice as long, and so on
MAX_BACKOFF_SECONDS = 30.0
# While clients wait for writes, a transfer rests for so many times as long as a chunk has taken:
# the processors and the disk are theirs for most of the time, however fast those are.
BUSY_PAUSE_FACTOR = 3.0
MAX_BUSY_PAUSE_SECONDS = 0.1


class SenderHost(Protocol):
    """What the sender needs of the node."""

    raft: Raft
    events: Events

    def wake(self) -> None:
        """The core was told something."""

    def is_busy(self) -> bool:
        """Whether clients wait for writes."""

    def die(self, why: str) -> None:
        """Something is wrong that no retry can mend."""


class _ObsoleteError(Exception):
    """This node leads no more, or the member needs another snapshot by now."""


class SnapshotSender:
    """Sends what the core asks to be sent. ``send`` is hub-safe."""

    def __init__(
        self,
        transport: Transport,
        snapshots: SnapshotManager,
        host: SenderHost,
        rate: int,
    ) -> None:
        """``rate`` is for all transfers together, in bytes a second; 0 for no limit."""
        self._raft = host.raft
        self._transport = transport
        self._snapshots = snapshots
        self._host = host
        self._limiter = RateLimiter(rate, host.is_busy)
        self._requested: dict[str, InstallSnapshot] = {}
        self._greenlets: dict[str, gevent.Greenlet[..., None]] = {}
        self._failures: dict[str, int] = {}
        self._renewed_at = -RENEWAL_SECONDS

    def send(self, message: InstallSnapshot) -> None:
        """Send this snapshot to its recipient, in place of what was wanted for it before."""
        self._requested[message.recipient] = message
        if message.recipient not in self._greenlets:
            self._greenlets[message.recipient] = gevent.spawn(self._serve, message.recipient)

    def stop(self) -> None:
        gevent.killall(list(self._greenlets.values()), timeout=1)

    def _serve(self, recipient: str) -> None:
        try:
            while (message := self._requested.pop(recipient, None)) is not None:
                if self._attempt(message):
                    self._failures.pop(recipient, None)
                    self._retain_log_for_catch_up(message)
        except Exception as error:  # noqa: BLE001 - as with any other greenlet of the node
            self._host.die(f"{error}" or type(error).__name__)
        finally:
            del self._greenlets[recipient]
            self._snapshots.release_log(recipient)

    def _attempt(self, message: InstallSnapshot) -> bool:
        """Whether it got there. If not, there was a pause, and the core has been told."""
        success = False
        try:
            self._await_connection(message)
            success = self._transfer(message)
        except _ObsoleteError:
            return False
        except (TransportError, DiskFullError) as error:
            pause = min(
                MIN_BACKOFF_SECONDS * 2 ** self._failures.get(message.recipient, 0),
                MAX_BACKOFF_SECONDS,
            )
            self._failures[message.recipient] = self._failures.get(message.recipient, 0) + 1
            self._snapshots.failed[message.recipient] += 1
            self._host.events.emit(
                "snapshot",
                f"could not send a snapshot to {message.recipient}: {error}; "
                f"tries again in {pause:g} s",
                logging.WARNING,
            )
            self._snapshots.release_log(message.recipient)
            gevent.sleep(pause)
        if self._is_current(message):
            self._raft.snapshot_sent(message.recipient, success)
            self._host.wake()
        return success

    def _is_current(self, message: InstallSnapshot) -> bool:
        return (
            self._raft.role is Role.LEADER
            and self._raft.term == message.term
            and message.recipient in self._raft.progress
            and message.recipient not in self._requested
        )

    def _check_current(self, message: InstallSnapshot) -> None:
        if not self._is_current(message):
            raise _ObsoleteError

    def _await_connection(self, message: InstallSnapshot) -> None:
        """A member that is away gets its snapshot when it is back; the log waits for none."""
        while not self._transport.connected(message.recipient):
            self._check_current(message)
            gevent.sleep(POLL_SECONDS)

    def _transfer(self, message: InstallSnapshot) -> bool:
        """Whether it got there; not if there is a newer one, which the core asks for next."""
        self._check_current(message)
        if self._snapshots.newest != message.snapshot or self._renew():
            return False
        # At once: waiting for the snapshot's files, the log may be compacted.
        self._snapshots.retain_log(message.recipient, message.snapshot.last_included_index)
        with self._snapshots.find(message.snapshot) or self._snapshots.take() as held:
            if held.snapshot.metadata != message.snapshot:
                self._snapshots.expect_demand()
                return False
            started_at = time.monotonic()
            source = OutgoingSnapshot(
                held.snapshot, self._limiter, lambda: self._check(message, source)
            )
            try:
                self._send_all(message, source)
            except SnapshotRejected:
                self._verify(held.snapshot)
                raise
            except CorruptionError:  # a file is missing, or ends too early
                self._verify(held.snapshot)
                return False
            finally:
                source.close()
            self._record_sent(message, source.size_bytes, time.monotonic() - started_at)
        return True

    def _check(self, message: InstallSnapshot, source: OutgoingSnapshot) -> None:
        self._check_current(message)
        self._snapshots.limit_retained_log(message.recipient, source.size_bytes)

    def _send_all(self, message: InstallSnapshot, source: OutgoingSnapshot) -> None:
        """Send it, however often the member goes away, unless it gets no further for too long."""
        farthest, deadline = source.farthest, 0.0
        while True:
            try:
                self._transport.send_snapshot(message, source)
            except Unreachable:
                if source.farthest > farthest:
                    farthest, deadline = (
                        source.farthest,
                        time.monotonic() + RECONNECT_TIMEOUT_SECONDS,
                    )
                    text = "went away amid its snapshot, which goes on once it is back"
                    self._host.events.emit("snapshot", f"{message.recipient} {text}")
                if not self._wait_for_reconnect(message, source, deadline):
                    raise
            else:
                return

    def _wait_for_reconnect(
        self, message: InstallSnapshot, source: OutgoingSnapshot, deadline: float
    ) -> bool:
        """Wait for a member that has part of a snapshot; false if that takes too long."""
        while time.monotonic() < deadline:
            self._check(message, source)
            gevent.sleep(POLL_SECONDS)
            if self._transport.connected(message.recipient):
                return True
        return False

    def _record_sent(self, message: InstallSnapshot, size_bytes: int, seconds: float) -> None:
        self._snapshots.sent[message.recipient] += 1
        index = message.snapshot.last_included_index
        self._host.events.emit(
            "snapshot",
            f"sent {message.recipient} the state as of entry {index}: "
            f"{size_bytes / 1e6:.1f} MB in {seconds:.1f} s",
            last_included_index=index,
        )

    def _renew(self) -> bool:
        """Whether a fresh snapshot was taken: files travel faster than a long log is applied."""
        if not self._snapshots.is_old() or time.monotonic() - self._renewed_at < RENEWAL_SECONDS:
            return False
        self._renewed_at = time.monotonic()
        self._snapshots.take().release()
        self._snapshots.expect_demand()
        return True

    def _verify(self, snapshot: Snapshot) -> None:
        """Raises CorruptionError if a table is damaged that this node's own state may have too."""
        try:
            gevent.get_hub().threadpool.apply(snapshot.verify)
        except CorruptionError as error:
            if error.path.suffix == TABLE_SUFFIX and _is_hard_linked(error.path):
                raise
            text = f"drops a damaged snapshot: {error.path}: {error.detail}"
            self._host.events.emit("snapshot", text, logging.WARNING)
            self._snapshots.discard(snapshot.metadata)

    def _retain_log_for_catch_up(self, message: InstallSnapshot) -> None:
        target_index = self._raft.last_log_index
        best_index, progressed_at = 0, time.monotonic()
        while self._is_current(message):
            match_index = self._raft.progress[message.recipient].match_index
            if match_index > best_index:
                best_index, progressed_at = match_index, time.monotonic()
                self._snapshots.retain_log(message.recipient, match_index)
            elif self._transport.is_congested(message.recipient):
                progressed_at = time.monotonic()  # one entry may take long
            if (
                best_index >= target_index
                or time.monotonic() - progressed_at > CATCH_UP_TIMEOUT_SECONDS
            ):
                return
            gevent.sleep(POLL_SECONDS)


class RateLimiter:
    """Lets bytes pass at a rate, and clients first."""

    def __init__(self, rate: int, is_busy: Callable[[], bool]) -> None:
        """``is_busy`` says whether clients wait for anything."""
        self._rate = rate
        self._is_busy = is_busy
        self.read_slots = BoundedSemaphore(MAX_CONCURRENT_READS)
        self._free_at = 0.0
        self._passed_at = 0.0

    def wait(self, size_bytes: int) -> None:
        """Sleep until so much may pass."""
        if self._is_busy():
            elapsed = time.monotonic() - self._passed_at
            gevent.sleep(min(BUSY_PAUSE_FACTOR * elapsed, MAX_BUSY_PAUSE_SECONDS))
        if self._rate:
            self._keep_to_rate(size_bytes)
        self._passed_at = time.monotonic()

    def _keep_to_rate(self, size_bytes: int) -> None:
        now = time.monotonic()
        starts_at = max(now, self._free_at)
        self._free_at = starts_at + size_bytes / self._rate
        if starts_at > now:
            gevent.sleep(starts_at - now)


class OutgoingSnapshot:
    """The ``transport.SnapshotSource`` of a snapshot that is held."""

    def __init__(self, snapshot: Snapshot, limiter: RateLimiter, check: Callable[[], None]) -> None:
        """``check`` raises whatever shall end the transfer."""
        self._snapshot = snapshot
        self._limiter = limiter
        self._check = check
        self._open: tuple[int, int] | None = None  # place of a file in the manifest, its handle
        self.farthest = SnapshotPosition()  # that was asked for
        files = snapshot.manifest.files
        self.size_bytes = sum(file.size_bytes for file in files)
        self.manifest = SnapshotManifest(
            SNAPSHOT_FORMAT,
            tuple(SnapshotFile(f.name, f.size_bytes, bytes.fromhex(f.sha256)) for f in files),
        )

    def read(self, position: SnapshotPosition, size_bytes: int) -> bytes:
        """Give that much; raises CorruptionError if the file is shorter than it was."""
        self._check()
        with self._limiter.read_slots:
            self._limiter.wait(size_bytes)
            content: bytes = gevent.get_hub().threadpool.apply(
                self._read, (position.file, position.offset, size_bytes)
            )
        self.farthest = max(self.farthest, position)
        return content

    def _read(self, file: int, offset: int, size_bytes: int) -> bytes:
        path = self._snapshot.file_path(self._snapshot.manifest.files[file])
        try:
            if self._open is None or self._open[0] != file:
                self.close()
                self._open = (file, os.open(path, os.O_RDONLY | os.O_CLOEXEC))
            content = os.pread(self._open[1], size_bytes, offset)
        except FileNotFoundError:
            raise CorruptionError(path, "is missing") from None
        except OSError as error:
            raise translate_os(error, path) from None
        if len(content) < size_bytes:
            raise CorruptionError(path, "is shorter than it was")
        return content

    def close(self) -> None:
        """Close what is open."""
        if self._open is not None:
            os.close(self._open[1])
            self._open = None


def _is_hard_linked(path: Path) -> bool:
    """Whether the file is in other directories, too. A copy, or what is missing here, is not."""
    try:
        return path.stat().st_nlink > 1
    except OSError:
        return False
