"""Backup and export downloads. Their number is limited, and they end before the node stops."""

from __future__ import annotations

import time
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING

import gevent
from gevent.event import Event

from anchor.backup.file_writer import Backup, backup_header
from anchor.conventions.points import format_time
from anchor.node.reads.listing import EntryStream
from anchor.node.reads.pinned_state import PinnedState
from anchor.replica.errors import NoLeader, Overloaded, Stopping
from anchor.security.tls_marker import requires_tls
from anchor.storage.errors import translate_os

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.node.reads.context import ReadContext
    from anchor.node.reads.listing import ReadPosition
    from anchor.node.work_loop import ReadGuard
    from anchor.storage import DataDirectory

if TYPE_CHECKING:
    type Download = BackupStream | EntryStream | PinnedState

MAX_BACKUPS = 4
"""Each download pins the data that it sees on disk, even after that is overwritten."""


class Downloads:
    """The backups and exports that clients are downloading from this node."""

    def __init__(self, directory: DataDirectory, version: str) -> None:
        self._directory = directory
        self._version = version
        self._open: set[Download] = set()
        self._next_close = Event()

    @property
    def is_full(self) -> bool:
        return len(self._open) >= MAX_BACKUPS

    def await_close(self, timeout_seconds: float) -> bool:
        """Wait until a stream closes; return False after the timeout."""
        return bool(self._next_close.wait(timeout_seconds))

    def _on_close(self, stream: Download) -> None:
        self._open.discard(stream)
        closed, self._next_close = self._next_close, Event()
        closed.set()

    def begin(self) -> BackupStream:
        """Start a backup of the currently applied state. Non-blocking.

        Raises a NodeError or a StorageError.
        """
        self._check_capacity()
        directory = self._directory
        try:
            is_marked = requires_tls(directory.path)
        except OSError as error:
            raise translate_os(error, directory.path) from None
        backup = Backup(
            directory.state,
            directory.identity,
            created=_now(),
            version=self._version,
            requires_tls=is_marked,
        )
        if not backup.header.last_included_index:
            backup.close()
            raise NoLeader("this node has not received any of the cluster's data yet")
        stream = BackupStream(backup, self._on_close)
        self._open.add(stream)
        return stream

    def begin_entries(
        self, context: ReadContext, prefix: bytes, position: ReadPosition
    ) -> EntryStream:
        """Start an export of the keys with a prefix. Non-blocking; raises a NodeError."""
        self._check_capacity()
        stream = EntryStream(context, prefix, position, self._on_close)
        self._open.add(stream)
        return stream

    def pin(self, read_guard: ReadGuard) -> PinnedState:
        """Pin the currently applied state. Non-blocking; raises a NodeError."""
        self._check_capacity()
        directory = self._directory
        describe = partial(
            backup_header, identity=directory.identity, created=_now(), version=self._version
        )
        state = PinnedState(directory, describe, read_guard, self._on_close)
        self._open.add(state)
        return state

    def _check_capacity(self) -> None:
        if self.is_full:
            raise Overloaded(f"{MAX_BACKUPS} backups are already being downloaded from this node")

    def abort_all(self, timeout_seconds: float) -> None:
        """Abort all streams, whose readers get an error. Call before closing the directory."""
        deadline = time.monotonic() + timeout_seconds
        for stream in list(self._open):
            stream.abort(deadline)


def _now() -> str:
    return format_time(datetime.now(UTC), "seconds")


class BackupStream:
    """Iterates over one backup in chunks of 64 KiB or one record. Always ``close`` it."""

    def __init__(self, backup: Backup, on_close: Callable[[BackupStream], None]) -> None:
        self.header = backup.header
        self._backup = backup
        self._on_close = on_close
        self._reading = self._is_aborted = False

    def __iter__(self) -> Iterator[bytes]:
        return self

    def __next__(self) -> bytes:
        """Read a chunk in a native thread. Raises StorageError or Stopping."""
        if self._is_aborted:
            raise Stopping("the backup was aborted because the node is stopping")
        self._reading = True
        try:
            chunk: bytes = gevent.get_hub().threadpool.apply(self._backup.read)
        finally:
            self._reading = False
        if not chunk:
            raise StopIteration
        return chunk

    def close(self) -> None:
        """Release the state. This is idempotent. Call it from the reading greenlet."""
        self._backup.close()
        self._on_close(self)

    def abort(self, deadline: float) -> None:
        """Close the stream from another greenlet, after any read in progress has finished."""
        self._is_aborted = True
        while self._reading and time.monotonic() < deadline:
            gevent.sleep(0.002)
        if not self._reading:
            self.close()
