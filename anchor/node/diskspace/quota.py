"""Measures the data, and keeps it from growing far beyond the quota.

A write counts against the quota only once it is applied, because until then nobody knows whether it
adds data, replaces some or fails. The overshoot is therefore what the members have in flight when
the quota is reached. Each member limits that to its share of the remaining room, down to a single
batch, and rejects the writes that are still queued when no room is left.

Small records can be written faster than the background measures them. Measuring therefore takes
priority over writing once the unmeasured records could fill half of the remaining room.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import gevent

from anchor.fsm.write_buffer import MAX_BYTES as MAX_BUFFERED_BYTES
from anchor.node.diskspace.quota_reserve import hard_limit_bytes
from anchor.replica.writes import MAX_ROUND_BYTES
from anchor.storage.state.size_sample import SizeSample

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.fsm import StateMachine
    from anchor.node.diskspace.monitor import DiskSpaceMonitor
    from anchor.raft import Raft
    from anchor.replica.writes import WriteQueue
    from anchor.storage import DataDirectory

MIN_ROUND_BYTES = 32 << 10  # small writes keep their pipelining right up to the quota
_ROOM_DIVISOR = 4  # a member has two lanes, and learns late what the others have written
STEP_SECONDS = 0.002  # of measuring, on the event loop
MAX_URGENT_STEPS = 25  # in a row, if the unmeasured records could soon exceed the quota
_RECHECK_SECONDS = 0.25  # between checks of the queued writes, each of which reads its keys
STARTUP_SECONDS = 0.5  # of measuring before the node serves; the rest follows in the background
MAX_STARTUP_SECONDS = 5.0  # the same, if the data may exceed the quota


class QuotaThrottle:
    """The ``round_bytes`` function of the write queue of a node that has a quota."""

    def __init__(
        self,
        space: DiskSpaceMonitor,
        usage: QuotaUsage,
        directory: DataDirectory,
        raft: Raft,
        writes: WriteQueue,
    ) -> None:
        self._space = space
        self._usage = usage
        self._directory = directory
        self._raft = raft
        self._writes = writes
        self._measured_at_bytes = 0  # the state's ``written_bytes`` at the last measurement
        self._recheck_at = 0.0

    def __call__(self) -> int:
        """Reject the queued writes that exceed the quota, and return how much may be in flight."""
        space, written_bytes = self._space, self._directory.state.written_bytes
        # The count restarts when a snapshot replaces the state, and omits buffered changes.
        max_growth_bytes = abs(written_bytes - self._measured_at_bytes) + MAX_BUFFERED_BYTES
        if max_growth_bytes > self._share():
            self._measured_at_bytes = written_bytes
            space.measure_data()
        if not space.is_over_quota:
            self._recheck_at = 0.0
        elif time.monotonic() >= self._recheck_at:  # A leader may also have sent batches back.
            self._writes.reject_queued(space.admit_or_reject)
            self._recheck_at = time.monotonic() + _RECHECK_SECONDS
        return min(MAX_ROUND_BYTES, self._share())

    def _share(self) -> int:
        room_bytes = self._space.quota_bytes - self._space.used_bytes - self._usage.unmeasured_bytes
        members = len(self._raft.configuration.members) or 1
        return max(MIN_ROUND_BYTES, room_bytes // (_ROOM_DIVISOR * members))


class QuotaUsage:
    """Measures what counts against the quota: the current records, after compression."""

    def __init__(
        self,
        directory: DataDirectory,
        machine: StateMachine,
        quota_bytes: int,
        spawn: Callable[[Callable[[], None]], object],
        check_running: Callable[[], None],
    ) -> None:
        """``check_running`` raises Stopping once the state may be closed."""
        self._check_running = check_running
        self._directory = directory
        self._machine = machine
        self._quota_bytes = quota_bytes
        self._spawn = spawn
        self._sample = SizeSample(directory.state, quota_bytes)
        self._is_catching_up = False
        self.unmeasured_bytes = 0  # the most that writes before the last ``measure`` can still add
        may_exceed = self._stored_bytes() >= quota_bytes
        deadline = time.monotonic() + (MAX_STARTUP_SECONDS if may_exceed else STARTUP_SECONDS)
        while not self._sample.is_current and time.monotonic() < deadline:
            self._step()

    def measure(self) -> int:
        """Return the size of the data. Measuring that is not urgent continues in the background."""
        self._machine.flush()
        for _ in range(MAX_URGENT_STEPS):
            self._step()
            self.unmeasured_bytes = self._sample.unmeasured_bytes()
            if not self._is_urgent():
                break
        if not self._sample.is_current and not self._is_catching_up:
            self._is_catching_up = True
            self._spawn(self._catch_up)
        return min(self._sample.size_bytes, self._stored_bytes())

    def _is_urgent(self) -> bool:
        size_bytes = self._sample.size_bytes
        for limit_bytes in (self._quota_bytes, hard_limit_bytes(self._quota_bytes)):
            if size_bytes < limit_bytes:
                return self.unmeasured_bytes > max(MIN_ROUND_BYTES, (limit_bytes - size_bytes) // 2)
        return False

    def _stored_bytes(self) -> int:
        """Return the size of the whole state, which is an upper bound for the data."""
        state = self._directory.state
        # In this order, a concurrent flush cannot hide its data from both terms.
        return state.memtable_bytes() + state.table_bytes()

    def _step(self) -> None:
        if self._sample.state is not self._directory.state:  # A snapshot has replaced it.
            self._sample = SizeSample(self._directory.state, self._quota_bytes)
        self._sample.advance(STEP_SECONDS)

    def _catch_up(self) -> None:
        while not self._sample.is_current:
            gevent.sleep(STEP_SECONDS)
            self._check_running()
            self._step()
        self._is_catching_up = False


def rough_data_bytes(directory: DataDirectory, machine: StateMachine) -> int:
    """Estimate the size at no cost to writes, for the reports of a node that has no quota.

    It assumes that the history compresses like the data, so nothing may be rejected because of it.
    """
    state = directory.state
    history_bytes = int(machine.history_bytes() * state.compression_ratio())
    return max(0, state.live_bytes() + machine.buffered_bytes() - history_bytes)
