"""Records what the node waits for at each moment, to split the waits of slow requests."""

from __future__ import annotations

from collections import deque
from time import monotonic
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.event_loop.request_trace import WaitStages
    from anchor.replica.replica import Replica

REPLICATION, DISK, APPLY, QUEUEING = range(4)
"""The stages, as positions in ``WaitStages``, which leaves the last one implicit."""

MAX_CHANGES = 2048
"""A request that outlasts this many changes is overtaken by others, so it waits for the leader."""

_LATE_TIMER_SECONDS = 0.02  # a later timer means that the process did not run


class StageHistory:
    """The recent changes of a stage. Before the oldest one, the stage is ``default``."""

    def __init__(self, default: int) -> None:
        self.stage = self._default = default
        self._changes: deque[tuple[float, int]] = deque(maxlen=MAX_CHANGES)

    def enter(self, stage: int, at: float) -> None:
        """Record a change, which must not be earlier than the previous one."""
        self.stage = stage
        self._changes.append((at, stage))

    def add_to(self, seconds: list[float], start: float, end: float) -> None:
        """Add the time that each stage took between ``start`` and ``end`` to ``seconds``."""
        for at, stage in reversed(self._changes):
            if at < end:
                seconds[stage] += end - max(at, start)
                if at <= start:
                    return
                end = at
        seconds[self._default] += end - start


class WaitRecorder:
    """Follows one replica, which must be run at least every ``heartbeat_seconds``."""

    def __init__(
        self, replica: Replica, heartbeat_seconds: float, clock: Callable[[], float] = monotonic
    ) -> None:
        self._raft = replica.raft
        self._log = replica.raft.log
        self._back_pressure = replica.back_pressure
        self._clock = clock
        self._max_idle_seconds = heartbeat_seconds + _LATE_TIMER_SECONDS
        self._seen_at = clock()
        self._sent = StageHistory(REPLICATION)  # for the requests that were sent to the leader
        self._queued = StageHistory(QUEUEING)  # for those that were not

    def resume(self) -> None:
        """Call this before the replica runs. A pause of the process counts as queueing."""
        now = self._clock()
        if now - self._seen_at > self._max_idle_seconds:
            previous = self._sent.stage
            self._sent.enter(QUEUEING, self._seen_at + self._max_idle_seconds)
            self._sent.enter(previous, now)
        self._seen_at = now

    def log_written(self) -> None:
        """Call this after a write to the log, whose own duration counts as disk too."""
        if self._sent.stage != DISK:
            self._sent.enter(DISK, self._seen_at)
        self._seen_at = self._clock()

    def applied(self, started_at: float, now: float) -> None:
        """Call this after the state machine has worked."""
        self._sent.enter(APPLY, started_at)
        self._seen_at = now

    def update(self) -> None:
        """Call this after the replica has run."""
        log = self._log
        applied_index = log.applied_index
        if self._back_pressure.is_full or log.persisted_index <= applied_index < log.last_index:
            stage = DISK  # even a committed entry is applied only once it is durable here
        else:
            stage = APPLY if applied_index < log.commit_index else REPLICATION
        if stage != self._sent.stage:
            self._seen_at = self._clock()
            self._sent.enter(stage, self._seen_at)

    def update_queue(self, *, reclaims_space: bool) -> None:
        """Note why requests are held back. Call this periodically and after a change of leader."""
        if self._raft.leader_id is None:
            stage = REPLICATION
        else:
            stage = DISK if reclaims_space or self._back_pressure.is_behind else QUEUEING
        if stage != self._queued.stage:
            self._queued.enter(stage, self._clock())

    def split_write(self, started_at: float, sent_at: float, decided_at: float) -> WaitStages:
        """Split the wait of a write. ``sent_at`` is 0 if it was never sent to the leader."""
        return self._split(started_at, sent_at, decided_at, is_write=True)

    def split_read(self, started_at: float, sent_at: float, decided_at: float) -> WaitStages:
        """Like ``split_write``, for a read."""
        return self._split(started_at, sent_at, decided_at, is_write=False)

    def _split(
        self, started_at: float, sent_at: float, decided_at: float, *, is_write: bool
    ) -> WaitStages:
        self.resume()
        seconds = [0.0] * 4
        self._queued.add_to(seconds, started_at, min(sent_at or decided_at, decided_at))
        if not is_write:
            seconds[DISK] = 0.0  # a disk that is behind holds back only writes
        if 0 < sent_at < decided_at:
            self._sent.add_to(seconds, sent_at, decided_at)
        return seconds[REPLICATION], seconds[DISK], seconds[APPLY]
