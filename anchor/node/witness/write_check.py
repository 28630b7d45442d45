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
RECHECK_SECONDS = 10.0  # after the record becomes readable, and while writes fail or are slow
REUSE_SECONDS = 0.5  # limits the writes that callers can cause
WAIT_SECONDS = 2.5  # a report does not wait longer for slow storage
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
        self._due_at = time.monotonic() + RECHECK_SECONDS
        self.seconds = 0.0  # the latency of a write
        self.error = ""  # why writes fail

    @property
    def unfinished_seconds(self) -> float:
        """The least average latency of the writes in progress, or 0."""
        return 0.0 if self._started_at is None else (time.monotonic() - self._started_at) / ATTEMPTS

    def poll(self) -> None:
        """Start a check that is due. An outage or another witness makes the result obsolete."""
        if self._raft.witness.state is not WitnessState.OK:
            self.error, self.seconds = "", 0.0
            self._due_at = time.monotonic() + RECHECK_SECONDS
        elif time.monotonic() >= self._due_at:
            self._requested.set()

    def refresh(self) -> None:
        """Check now. Blocks this greenlet for a limited time."""
        if time.monotonic() - self._finished_at >= REUSE_SECONDS:
            self._finished.clear()
            self._requested.set()
            self._finished.wait(WAIT_SECONDS)

    def run(self) -> None:
        """Perform the requested checks, while the record can be read."""
        while self._requested.wait():
            witness, has_passed = self._raft.configuration.witness, False
            if witness is not None and self._raft.witness.state is WitnessState.OK:
                with suppress(WitnessError):  # the core reports storage that cannot be read
                    has_passed = self._check(self._stores.at(witness.location))
            if has_passed:
                self._stores.close()
            self._started_at, self._finished_at = None, time.monotonic()
            self._due_at = self._finished_at + (INTERVAL_SECONDS if has_passed else RECHECK_SECONDS)
            self._requested.clear()
            self._finished.set()

    def _check(self, store: WitnessStore) -> bool:
        """Record the result, and return whether a write was accepted quickly."""
        error, seconds, has_passed = "", 0.0, False
        for _ in range(ATTEMPTS):
            error, seconds = self._write(store)
            if has_passed := not error and seconds <= MAX_WITNESS_LATENCY_SECONDS:
                break
        self.error, self.seconds = error, seconds
        return has_passed

    def _write(self, store: WitnessStore) -> tuple[str, float]:
        """Return the error of one write, or its latency."""
        tag = store.read_scratch(self._suffix)
        self._started_at = self._started_at or time.monotonic()
        try:
            if not store.write_scratch(self._suffix, tag):
                raise WitnessError("the storage reported a conflict")  # noqa: TRY301 - same message
        except WitnessError as error:
            return f"a test write failed: {error}", 0.0
        else:
            return "", store.last_seconds
        finally:
            with suppress(WitnessError):  # a failover deletes nothing
                store.delete_scratch(self._suffix)
