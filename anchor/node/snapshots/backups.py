"""Backups and exports that clients are reading: a few at a time, ended before the node is."""

from __future__ import annotations

import time
from datetime import UTC, datetime
from typing import TYPE_CHECKING

import gevent
from gevent.event import Event

from anchor.node.reads.listing import EntryStream
from anchor.replica.errors import NoLeader, Overloaded
from anchor.storage.backup import Backup

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.node.reads.listing import ReadPosition
    from anchor.storage import DataDirectory

MAX_BACKUPS = 4
"""Each keeps on the disk what it sees, however often that is overwritten meanwhile."""


class Downloads:
    """All backups that are being read from this node."""

    def __init__(self, directory: DataDirectory, version: str) -> None:
        self._directory = directory
        self._version = version
        self._open: set[BackupStream | EntryStream] = set()
        self._next_close = Event()

    @property
    def is_full(self) -> bool:
        return len(self._open) >= MAX_BACKUPS

    def await_close(self, timeout_seconds: float) -> bool:
        """Wait until a stream closes; return False after the timeout."""
        return bool(self._next_close.wait(timeout_seconds))

    def _on_close(self, stream: BackupStream | EntryStream) -> None:
        self._open.discard(stream)
        closed, self._next_close = self._next_close, Event()
        closed.set()

    def begin(self) -> BackupStream:
        """Begin a backup of what is applied now. Hub-safe; raises a NodeError."""
        self._check_capacity()
        directory = self._directory
        created = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        backup = Backup(directory.state, directory.identity, created=created, version=self._version)
        if not backup.header.last_included_index:
            backup.close()
            raise NoLeader("this node knows nothing of its cluster's data yet")
        stream = BackupStream(backup, self._on_close)
        self._open.add(stream)
        return stream

    def begin_entries(self, prefix: bytes, position: ReadPosition) -> EntryStream:
        """Begin to read what is below a prefix. Hub-safe; raises a NodeError."""
        self._check_capacity()
        stream = EntryStream(self._directory.state, prefix, position, self._on_close)
        self._open.add(stream)
        return stream

    def _check_capacity(self) -> None:
        if self.is_full:
            raise Overloaded(f"{MAX_BACKUPS} backups are being read from this node already")

    def abort_all(self, timeout_seconds: float) -> None:
        """End all of them: their readers get an error. Before the directory is closed."""
        deadline = time.monotonic() + timeout_seconds
        for stream in list(self._open):
            stream.abort(deadline)


class BackupStream:
    """The pieces of one backup, 64 KiB or one record each. ``close`` it, whatever happens."""

    def __init__(self, backup: Backup, on_close: Callable[[BackupStream], None]) -> None:
        self.header = backup.header
        self._backup = backup
        self._on_close = on_close
        self._reading = False

    def __iter__(self) -> Iterator[bytes]:
        return self

    def __next__(self) -> bytes:
        """Read a piece in a native thread; raises a StorageError."""
        self._reading = True
        try:
            chunk: bytes = gevent.get_hub().threadpool.apply(self._backup.read)
        finally:
            self._reading = False
        if not chunk:
            raise StopIteration
        return chunk

    def close(self) -> None:
        """Let go of the state; may be called again. From the greenlet that reads."""
        self._backup.close()
        self._on_close(self)

    def abort(self, deadline: float) -> None:
        """Close it from another greenlet, once the piece that is being read has been read."""
        while self._reading and time.monotonic() < deadline:
            gevent.sleep(0.002)
        if not self._reading:
            self.close()
