"""Checks that the witness's storage accepts writes, and accepts them quickly.

A healthy cluster only reads the record, so read-only credentials or slow writes would otherwise
show first during a failover. The check writes a scratch record, through a store of its own.
"""

from __future__ import annotations

import time
from contextlib import suppress
from hashlib import sha256
from typing import TYPE_CHECKING

from gevent.event import Event

from anchor.node.witness.stores import WitnessError
from anchor.raft import WitnessState
from anchor.system.quorum import MAX_WITNESS_LATENCY_SECONDS

if TYPE_CHECKING:
    from anchor.node.witness.driver import StoreSlot
    from anchor.node.witness.stores import WitnessStore
    from anchor.raft import Raft

INTERVAL_SECONDS = 300.0
RECHECK_SECONDS = 5.0  # while writes fail or are slow
REUSE_SECONDS = 0.5  # limits the writes that callers can cause
WAIT_SECONDS = 1.5  # a report does not wait longer for slow storage
ATTEMPTS = 2  # one may fail or be slow by chance


class WriteCheck:
    """The result for the current witness. Start ``run`` in its own greenlet."""

    def __init__(self, raft: Raft, stores: StoreSlot) -> None:
        self._raft = raft
        self._stores = stores
        self._suffix = f".probe-{sha256(raft.id.encode()).hexdigest()[:16]}"
        self._requested, self._finished = Event(), Event()
        self._finished_at = 0.0
        self._started_at: float | None = None  # of the writes in progress
        self._seconds = 0.0
        self.error = ""  # why writes fail

    @property
    def seconds(self) -> float:
        """The latency of a write. A check in progress counts with its time so far."""
        elapsed = 0.0 if self._started_at is None else time.monotonic() - self._started_at
        return round(max(self._seconds, elapsed / ATTEMPTS), 3)

    def forget_unless_readable(self) -> None:
        """Drop a result that an outage or a change of the witness has made obsolete."""
        if self._raft.witness.state is not WitnessState.OK:
            self.error, self._seconds = "", 0.0

    def refresh(self) -> None:
        """Check now. Blocks this greenlet for a limited time."""
        if time.monotonic() - self._finished_at >= REUSE_SECONDS:
            self._finished.clear()
            self._requested.set()
            self._finished.wait(WAIT_SECONDS)

    def run(self) -> None:
        """Check periodically and on request, while the record can be read."""
        while True:
            self._requested.wait(INTERVAL_SECONDS if self._has_passed else RECHECK_SECONDS)
            witness = self._raft.configuration.witness
            if witness is not None and self._raft.witness.state is WitnessState.OK:
                with suppress(WitnessError):  # the core reports storage that cannot be read
                    self._check(self._stores.at(witness.location))
            if self._has_passed:
                self._stores.close()
            self._finished_at = time.monotonic()
            self._requested.clear()
            self._finished.set()

    @property
    def _has_passed(self) -> bool:
        return not self.error and self._seconds <= MAX_WITNESS_LATENCY_SECONDS

    def _check(self, store: WitnessStore) -> None:
        store.start()
        self._started_at, error, seconds = time.monotonic(), "", 0.0
        for _ in range(ATTEMPTS):
            try:
                store.create_scratch(self._suffix)
            except WitnessError as failure:
                error, seconds = f"a test write failed: {failure}", 0.0
            else:
                error, seconds = "", store.last_seconds
                if seconds <= MAX_WITNESS_LATENCY_SECONDS:
                    break
        self.error, self._seconds, self._started_at = error, seconds, None
        store.delete_scratch(self._suffix)
