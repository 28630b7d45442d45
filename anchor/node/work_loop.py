"""Drives a node's replica, and holds the state that says whether the node is serving.

Everything runs on the event loop's thread and calls into the replica are short, so there are no
locks. A peer message, a completed sync or a tick runs the replica at once (``step``). Client
requests only ``wake`` the loop, so that all requests of one iteration share a batch, and do not
even do that while they have to wait for a round in flight.

An error that no retry can fix (a failed fsync, corruption, diverged state, a broken invariant) ends
in ``die``: the node stops rather than serve data that may be wrong.
"""

from __future__ import annotations

import logging
import time
from functools import partial
from typing import TYPE_CHECKING

from anchor.event_loop import aligned_timers
from anchor.event_loop.yielding import note_write, yield_to_loop
from anchor.node.recorders.waits import WaitRecorder
from anchor.raft import Role
from anchor.replica.errors import Removed, Stopping
from anchor.settings import DISK_FULL_EXIT_CODE
from anchor.storage import CorruptionError, DiskFaultError, DiskFullError, StorageError

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.sync import Signal
    from anchor.replica.replica import Replica

_log = logging.getLogger("anchor.node")

_TIMER_RESOLUTION_SECONDS = 0.001

clock: Callable[[], float] = time.monotonic
"""A monotonic clock that, where the system has one, also counts the time of a suspend."""
if hasattr(time, "CLOCK_BOOTTIME"):
    clock = partial(time.clock_gettime, time.CLOCK_BOOTTIME)


class WorkLoop:
    """Runs the replica whenever ``signal`` is set.

    ``on_applied`` is called after each run that has applied entries or a snapshot. ``on_fatal`` is
    called at most once, with the reason and the exit status.
    """

    def __init__(
        self,
        replica: Replica,
        signal: Signal,
        tick_seconds: float,
        on_applied: Callable[[], None],
        on_fatal: Callable[[str, int], None],
    ) -> None:
        self.replica = replica
        self.wake = signal.set
        self.is_stopping = self.is_dead = False
        self.heartbeat_seconds = tick_seconds * replica.raft.options.heartbeat_ticks
        self.waits = WaitRecorder(replica, self.heartbeat_seconds)
        self.read_guard = ReadGuard(self.stop_on_error)
        self._raft, self._raft_log, self._machine = replica.raft, replica.raft.log, replica.machine
        self._signal = signal
        self._tick_seconds = tick_seconds
        self._on_applied = on_applied
        self._on_fatal = on_fatal
        self._is_working = False
        self._has_read_log = False  # whether the last run read entries from the disk
        self._ticks_done = 0
        # Each heartbeat timer then fires in the middle of a tick, a constant number of ticks apart.
        self._started_at = clock() - aligned_timers.since(self.heartbeat_seconds) - tick_seconds / 2

    def run(self) -> None:
        """Run the replica after each ``wake``, until the node dies."""
        while not self.is_dead:
            self._signal.wait()
            while self._work():
                yield_to_loop()

    def step(self) -> None:
        """Run the replica once now, for work that must not wait behind a thousand clients.

        A run may read a megabyte of the log for a follower that lags. A burst of its responses must
        not cause one such read each, so those runs are left to ``run``, which yields between them.
        """
        if self._has_read_log or self._work():
            self.wake()

    def _work(self) -> bool:
        """Run the replica once, unless it is running already. Return whether work remains."""
        if self._is_working or self.is_dead:
            return False
        self._is_working = True
        applied_index, read_bytes = self._machine.applied_index, self._raft_log.read_bytes
        self.waits.resume()
        try:
            return self.replica.work()
        finally:
            self.waits.update()
            self._has_read_log = self._raft_log.read_bytes != read_bytes
            self._is_working = False
            if self._machine.applied_index != applied_index:
                note_write()
                self._on_applied()

    @property
    def uptime_seconds(self) -> float:
        """How long the node has been running."""
        return clock() - self._started_at

    def advance_clock(self) -> None:
        """Give Raft the ticks that are due. This must precede any use of the leader lease."""
        due, rest_seconds = divmod(clock() - self._started_at, self._tick_seconds)
        if due > self._ticks_done:
            self.replica.tick(int(due) - self._ticks_done)
            self._ticks_done = int(due)
        self.replica.clock.advance_within_tick(1000 * rest_seconds)

    def seconds_until(self, ticks: int) -> float:
        """Return how long to sleep until Raft is due this many more ticks."""
        due_seconds = (self._ticks_done + ticks) * self._tick_seconds - self.uptime_seconds
        return max(0.0, due_seconds) + _TIMER_RESOLUTION_SECONDS

    def lease_covers_now(self) -> bool:
        """Whether a lease read may be served without waiting."""
        if self._raft.role is not Role.LEADER:
            return False
        self.advance_clock()
        return self.replica.lease_covers_now()

    @property
    def is_serving(self) -> bool:
        """Whether the node accepts client requests."""
        return not (self.is_stopping or self.is_dead or self._raft.is_removed)

    def check_serving(self) -> None:
        """Raise a NodeError unless the node accepts client requests."""
        if self.is_stopping or self.is_dead:
            raise Stopping("the node is stopping")
        if self._raft.is_removed:
            raise Removed("this node was removed from its cluster")

    def die(self, reason: str, status: int = 1) -> None:
        """Stop the node immediately because of an unrecoverable error."""
        if not (self.is_dead or self.is_stopping):
            self.is_dead = True
            self._on_fatal(reason, status)

    def stop_on_error(self, error: Exception) -> None:
        """Stop the node because of an exception, and log its traceback.

        RocksDB recovers from a full disk only when reopened, so that case asks for a restart.
        """
        if not (self.is_dead or self.is_stopping):
            _log.error("the node stops because of this error", exc_info=error)
        status = DISK_FULL_EXIT_CODE if isinstance(error, DiskFullError) else 1
        self.die(f"{error}" or type(error).__name__, status)

    def stop_if_corrupt(self, error: BaseException) -> None:
        """Stop the node if an error that it would otherwise survive means damaged storage."""
        if isinstance(error, CorruptionError | DiskFaultError):
            self.stop_on_error(error)

    def guard(self, task: Callable[[], None]) -> None:
        """Run a background task, and stop the node if it fails."""
        try:
            task()
        except Exception as error:  # noqa: BLE001 - the node must not run without one of its tasks
            self.stop_on_error(error)


class ReadGuard:
    """A reusable block that reads the state. A failed disk or a damaged file calls ``stop``.

    The block then raises Stopping, which tells the client to try another node. Any other error,
    even an FsmError, would recur there, so it is left to the API, which fails only the request.
    """

    def __init__(self, stop: Callable[[Exception], None]) -> None:
        self._stop = stop

    def __enter__(self) -> None:
        pass

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        if error is not None and (failure := self.convert(error)) is not None:
            raise failure from None

    def convert(self, error: BaseException) -> Stopping | None:
        """If the error means an unreadable state, stop the node and return the client's error."""
        if not isinstance(error, StorageError):
            return None
        self._stop(error)
        return Stopping("the node is stopping")
