"""The store of ``serving.py``, in which a client causes failures by using special keys.

===================  ===============================================================================
``sleep-N``          a request for it logs a line and takes N seconds
``bug``, ``fatal``   a request for it raises an unexpected error, or ends the process
``expel-NAME``       a request for it deletes that user
``break``            while it exists, an export fails after its first chunk
``break-backups``    while it exists, a backup fails after its first chunk
``endless-backups``  while it exists, a backup does not end
``refuse-backups``   while it exists, a backup does not start
===================  ===============================================================================
"""

from __future__ import annotations

import logging
import re
from collections.abc import Iterator, Mapping
from pathlib import Path

import gevent

from anchor.api.server.application import fatal
from anchor.backup.file_format import BackupHeader
from anchor.node.requests.request import Request
from anchor.raft import Configuration
from anchor.replica.errors import Overloaded
from anchor.storage import StorageError
from tests.support.api.serving import SLEEPS
from tests.support.api.stores import NodeStore, Part, start_leader
from tests.support.api.users import delete_user

CHUNK_BYTES = 100_000
_log = logging.getLogger("test")


class ScriptedBackup:
    """Three chunks with known contents, unless a special key exists."""

    header = BackupHeader("c1u57e4", "node1", 7, 3, Configuration(), 1, "", "now", "0")

    def __init__(self, store: ServedStore) -> None:
        self._store = store
        self._sent = 0
        store.open_backups += 1

    def __iter__(self) -> Iterator[bytes]:
        return self

    def __next__(self) -> bytes:
        """Return the next chunk."""
        if self._sent and self._store.has(b"break-backups"):
            raise StorageError("the disk failed")
        if self._sent == 3 and not self._store.has(b"endless-backups"):
            raise StopIteration
        self._sent += 1
        return (b"%d" % self._sent)[:1] * CHUNK_BYTES

    def close(self) -> None:
        """Count the backup as closed."""
        self._store.open_backups -= 1


class BrokenStream(Part):
    """Delegates to a stream, but fails after its first item."""

    _has_begun = False

    def __iter__(self) -> Iterator[object]:
        return self

    def __next__(self) -> object:
        """Return the first item."""
        if self._has_begun:
            raise StorageError("the disk failed")
        self._has_begun = True
        return next(self._target)


class ServedStore(NodeStore):
    """Starts a node in the directory. Its status has the extra field ``open_backups``."""

    def __init__(self, directory: Path) -> None:
        logging.disable()  # the tests compare the whole log
        super().__init__(start_leader(directory, fatal))
        logging.disable(logging.NOTSET)
        self.open_backups = 0
        self.before = self._act_on_key
        self._entries = self.reads.entries
        self.reads.entries, self.reads.backup = self._export, self._backup
        self.admin.status, self.admin.stop = self._status, self._stop

    def has(self, key: bytes) -> bool:
        """Return whether the key exists."""
        return self.machine.get(key) is not None

    def _act_on_key(self, key: bytes) -> None:
        if key == b"fatal":
            fatal("the disk failed")
        if key.startswith(b"expel-"):
            delete_user(self, key)
        if key == b"bug":
            raise ZeroDivisionError("a secret")

    def execute(self, request: Request) -> object:
        """Have the node perform a request, and delay the outcome if its key asks for that."""
        outcome = super().execute(request)
        if slow := re.fullmatch(rb"sleep-([0-9.]+)", getattr(request, "key", None) or b""):
            _log.info(SLEEPS)
            gevent.sleep(float(slow[1]))
        return outcome

    def _export(self, *arguments: object, **options: object) -> object:
        stream = self._entries(*arguments, **options)
        return BrokenStream(stream, self._enter) if self.has(b"break") else stream

    def _backup(self, *_arguments: object) -> ScriptedBackup:
        if self.has(b"refuse-backups"):
            raise Overloaded("too many")
        return ScriptedBackup(self)

    def _status(self) -> Mapping[str, object]:
        return {**self.node.status(), "open_backups": self.open_backups}

    def _stop(self, grace_seconds: float) -> None:
        _log.info("the store stops")
        self.node.stop(grace_seconds)
