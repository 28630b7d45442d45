"""Decides what one process writes into the progress of a job's record.

Each process maintains only its own entry among the unfinished runs. So a run that a lock skips, or
that overlaps with another, does not hide a long run or the death of its host.

A claim lists its run, which then leaves the list with an outcome or as a miss. A frequent job omits
that entry, and the write that would remove it, while the record already shows how the job is doing.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from anchor.conventions.jobs import (
    FREQUENT_MS,
    LOST_AFTER_MS,
    MAX_RUNS,
    MAX_SKEW_MS,
    OVERDUE_AFTER_MS,
    Miss,
    Outcome,
    Progress,
    Run,
)

if TYPE_CHECKING:
    from anchor.client.ticks.schedule import Schedule

_MAX_GRACE_MS = 366 * 86_400_000


class End(NamedTuple):
    """How the run for a scheduled time has ended."""

    time_ms: int
    result: Outcome | Miss
    is_skipped: bool = False


class Reporter(NamedTuple):
    """A process at one moment. ``now_ms`` is on the cluster's clock, and ``host_ms`` on its own."""

    owner: str
    schedule: Schedule
    grace_ms: float
    max_interval_ms: int
    now_ms: int
    host_ms: int

    def with_claim(self, progress: Progress, run: Run) -> Progress:
        """Return the progress for a claim."""
        last, running, next_ms, due_ms, *_ = progress = progress.at(self.now_ms)
        if next_ms and due_ms and not running and self.now_ms > due_ms + OVERDUE_AFTER_MS:
            progress = progress.with_miss(Miss(next_ms, next_ms, "no host started the run"))
        has_recent_outcome = last and 0 <= self.now_ms - last.end_ms < FREQUENT_MS
        has_long_run = any(each.start_ms < each.seen_ms for each in self._live(progress))
        is_known = has_recent_outcome or has_long_run or len(progress.misses) > 1
        return self._with_own(progress, None if self._is_frequent and is_known else run)

    def with_run(self, progress: Progress, run: Run | None, end: End | None) -> Progress:
        """Return the progress with this process's unfinished run and the end of its latest one."""
        was_listed = any(each.owner == self.owner for each in progress.running)
        is_guarded = end and end.is_skipped and self._live(progress)  # The lock did its job.
        updated = progress
        if end and isinstance(end.result, Outcome):
            if was_listed or not self._is_repetition(end.result, progress):
                updated = self._with_outcome(progress, end.time_ms, end.result)
        elif end and isinstance(end.result, Miss) and was_listed and not is_guarded:
            updated = progress.with_miss(end.result)
        return self._with_own(updated, run) if run or was_listed or updated != progress else updated

    def with_success(self, progress: Progress, time_ms: int) -> Progress:
        """Advance the last success. A clock that is ahead must not make later runs skip periods."""
        if (progress.success_ms or 0) < time_ms <= self.now_ms + MAX_SKEW_MS:
            return progress._replace(success_ms=time_ms)
        return progress

    def with_schedule(self, progress: Progress, *, is_starting: bool) -> Progress:
        """Replace a next time that stems from another schedule, but not one that was missed.

        Later than at its start, a process waits for that time to pass. Otherwise processes with
        different schedules would keep overwriting each other.
        """
        if progress.next_ms is None or progress.due_ms is None:
            return progress
        is_own = self.schedule.after(min(self.host_ms, progress.next_ms - 1)) == progress.next_ms
        if is_own or (progress.next_ms > self.host_ms and not is_starting):
            return progress
        return self.with_next(progress)

    def with_next(self, progress: Progress) -> Progress:
        """Promise a claim of the next scheduled time."""
        next_ms = self.schedule.after(self.host_ms)
        grace_ms = int(min(self.grace_ms, _MAX_GRACE_MS))
        due_ms = next_ms + grace_ms + self.now_ms - self.host_ms
        max_wait_ms = self.max_interval_ms + grace_ms
        return progress._replace(next_ms=next_ms, due_ms=due_ms, max_wait_ms=max_wait_ms)

    def _with_own(self, progress: Progress, own: Run | None) -> Progress:
        others = tuple(each for each in progress.running if each.owner != self.owner)
        progress = progress._replace(running=others).at(self.now_ms)
        runs = [*progress.running]
        if own:
            runs[MAX_RUNS - 1 :] = [own._replace(seen_ms=self.now_ms)]
        runs.sort(key=lambda each: each.start_ms)
        return self.with_next(progress)._replace(running=tuple(runs))

    def _with_outcome(self, progress: Progress, time_ms: int, outcome: Outcome) -> Progress:
        """The run that started last decides, and not the one that ended last."""
        if not outcome.error:
            progress = self.with_success(progress, time_ms)
        last = progress.last
        if last and outcome.start_ms < last.start_ms <= self.now_ms:  # or its clock was ahead
            return progress
        return progress._replace(last=outcome, misses=())

    def _is_repetition(self, outcome: Outcome, progress: Progress) -> bool:
        last = progress.last
        if not (self._is_frequent and last and progress.due_ms) or progress.misses:
            return False
        return last.error == outcome.error and 0 <= outcome.end_ms - last.end_ms <= FREQUENT_MS

    def _live(self, progress: Progress) -> list[Run]:
        """Return the runs of other processes that still send heartbeats."""
        others = (each for each in progress.running if each.owner != self.owner)
        return [each for each in others if each.seen_ms >= self.now_ms - LOST_AFTER_MS]

    @property
    def _is_frequent(self) -> bool:
        return self.schedule.after(self.host_ms) - self.schedule.latest(self.host_ms) < FREQUENT_MS
