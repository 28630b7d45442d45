"""A store for whose clients there are always others: nobody is served by a greenlet of its own."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

import gevent
from gevent import get_hub

from anchor.fsm import Result
from anchor.node.consistency import Consistency
from anchor.replica.errors import NodeError

if TYPE_CHECKING:
    from anchor.node.requests.callbacks import Asked
    from tests.api.fakes import FakeStore

ASKED = "somebody asks among others"
WRITTEN = "somebody writes among others: %s"
BROKEN = frozenset((b"bug", b"fatal"))  # keys that no node fails at like this


_log = logging.getLogger("fake")


class FakeTogether:
    """What a node has for them, and what does it."""

    serves_one = False

    def __init__(self, store: FakeStore) -> None:
        self._store = store
        self.among_others = self

    def read(self, asked: Asked, timeout_seconds: float, _consistency: Consistency) -> bool:
        """Have the store read, and the outcome told on the hub."""
        _log.info(ASKED)
        if asked.key not in BROKEN:
            gevent.spawn(self._read, asked, timeout_seconds)
        return asked.key not in BROKEN

    def _read(self, asked: Asked, timeout_seconds: float) -> None:
        tell = get_hub().loop.run_callback
        try:
            self._store.read(asked.key, Consistency.LINEARIZABLE, timeout_seconds)
        except NodeError as error:
            tell(asked.failed, error)
        else:
            record = self._store.machine.get_records([asked.key])[0]
            tell(asked.found, record, self._store.revision)

    def write(self, asked: Asked, command: bytes, timeout_seconds: float) -> bool:
        """Have the store write, and the outcome told on the hub."""
        if asked.key not in BROKEN:
            _log.info(WRITTEN, asked.key.decode(errors="replace")[:40])
            asked.writes = True
            gevent.spawn(self._write, asked, command, timeout_seconds)
        return asked.key not in BROKEN

    def _write(self, asked: Asked, command: bytes, timeout_seconds: float) -> None:
        tell = get_hub().loop.run_callback
        try:
            result = self._store.write(command, asked.key, timeout_seconds)
        except NodeError as error:
            tell(asked.failed, error)
        else:
            assert isinstance(result, Result)
            tell(asked.done, result)
