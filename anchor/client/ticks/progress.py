"""Decides what one process writes into the progress of a job's record.

Each process maintains only its own entry among the unfinished runs. So a run that a lock skips, or
that overlaps with another, does not hide a long run or the death of its host.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from anchor.conventions.jobs import MAX_RUNS, Outcome, Progress, Run

if TYPE_CHECKING:
    from anchor.client.ticks.schedule import Schedule

FREQUENT_MS = 60_000
"""A job with a shorter interval writes less, so that it does not push other keys' history out."""

_MAX_GRACE_MS = 366 * 86_400_000


class Reporter(NamedTuple):
    """A process at one moment. ``now_ms`` is on the cluster's clock, and ``host_ms`` on its own."""

    owner: str
    schedule: Schedule
    grace_ms: float
    now_ms: int
    host_ms: int

    def with_claim(self, progress: Progress, run: Run | None) -> Progress:
        """Return the progress for a claim. ``run`` is None if it will send no heartbeats."""
        promised = self._with_next(progress)
        if run is None:  # Nothing will show how long the process is busy.
            return promised._replace(due_ms=None)
        return promised._replace(running=self._runs(progress, None if self._is_frequent else run))

    def with_run(self, progress: Progress, run: Run | None, outcome: Outcome | None) -> Progress:
        """Return the progress with this process's unfinished run and its latest outcome."""
        was_listed = any(each.owner == self.owner for each in progress.running)
        if outcome and self._is_news(outcome, progress):
            progress = progress._replace(last=outcome)
        elif not (run or was_listed):
            return progress
        return self._with_next(progress)._replace(running=self._runs(progress, run))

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
        return self._with_next(progress)

    def _with_next(self, progress: Progress) -> Progress:
        next_ms = self.schedule.after(self.host_ms)
        due_ms = next_ms + int(min(self.grace_ms, _MAX_GRACE_MS)) + self.now_ms - self.host_ms
        return progress._replace(next_ms=next_ms, due_ms=due_ms)

    def _runs(self, progress: Progress, own: Run | None) -> tuple[Run, ...]:
        runs = [each for each in progress.open_runs(self.now_ms) if each.owner != self.owner]
        if own:
            runs[MAX_RUNS - 1 :] = [own._replace(seen_ms=self.now_ms)]
        return tuple(sorted(runs, key=lambda each: each.start_ms))

    def _is_news(self, outcome: Outcome, progress: Progress) -> bool:
        last = progress.last
        if last is None or last.end_ms > self.now_ms:  # from a clock that is ahead
            return True
        is_repetition = self._is_frequent and last.error == outcome.error
        may_skip = is_repetition and progress.due_ms is not None
        return outcome.end_ms > last.end_ms + (FREQUENT_MS if may_skip else 0)

    @property
    def _is_frequent(self) -> bool:
        return self.schedule.after(self.host_ms) - self.schedule.latest(self.host_ms) < FREQUENT_MS
