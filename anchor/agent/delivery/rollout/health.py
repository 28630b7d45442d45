"""Starts no turn while a host that has taken the change is unhealthy.

A server can fail without a crash that ``exec`` reports: its workers die while their master lives,
or its whole container is killed. Like a Kubernetes Deployment, the rollout then only waits. Nothing
is blamed or restarted.

An ``exec`` host is *monitored* from its turn, or from its start with keys that are in probation,
until it has seen no attempt or pause with its keys for the length of a probation. In that time:

1. It repeats its check. While that fails, it keeps a pause on record.
2. It keeps a *will* on record, which a clean stop deletes. A host that gets a turn first converts
   the will of each process that has no status into a pause.

Both pauses have the ID of the process, which deletes them when it is healthy, as after a partition.
A pause that outlives its process lasts until it expires. A new process does not end it, because a
restarted server is healthy at first, even if the change is bad. The records have the form of a
crash's pause.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from anchor.agent.delivery.probation import PROBATION_SECONDS, is_open
from anchor.agent.runner.checks import Health
from anchor.conventions.rollouts import Attempt, Version

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.agent.delivery.rollout.fleet import Fleet

PAUSE_SECONDS = 600  # Kubernetes waits for up to 300 s before it restarts a container.
RISE, FALL = 5, 2  # Workers that crash and are replaced pass a check now and then.
VANISHED = "it was killed or has lost contact"


def pause_for_vanished_hosts(fleet: Fleet, now: int) -> None:
    """Convert the wills of the processes that have no status. Raises ClientError."""
    if processes := fleet.list_wills():
        running = {each.process for each in fleet.read_hosts()}
        for process in processes:
            if process not in running and (will := fleet.read_will(process)):
                fleet.convert_will(replace(will, until=now + PAUSE_SECONDS))


class HealthMonitor:
    """One host's health, and its records. Only the reconciler's thread calls it."""

    def __init__(self, fleet: Fleet, now: Callable[[], int]) -> None:
        self._fleet, self._now = fleet, now
        self._taken = Version()  # with the revision at which the host first had these keys
        self._will: Attempt | None = None  # as it is on record
        self._monitored_until = 0
        self.note_trial_passed(is_change=False)

    @property
    def is_active(self) -> bool:
        """Whether the host is monitored."""
        return bool(self.error) or self._now() < self._monitored_until

    def note_trial_passed(self, *, is_change: bool) -> None:
        """Discard the results of the previous server's checks."""
        self.error = ""
        """Why the host is unhealthy, if it is."""
        self._health = Health(RISE, FALL)
        self._health.record(is_success=True)
        if is_change:
            self._monitored_until = self._now() + PROBATION_SECONDS

    def record_check(self, error: str) -> bool:
        """Count a check, which has passed if ``error`` is empty. Return whether to ``report``."""
        was_healthy = self._health.is_healthy
        self._health.record(is_success=not error)
        if has_changed := self._health.is_healthy != was_healthy:
            self.error = error
        return has_changed

    def report(self, running: Version, attempts: Sequence[Attempt]) -> None:
        """Bring the host's will and its pause up to date. Raises ClientError."""
        fleet, now, process = self._fleet, self._now(), self._fleet.presence.process
        if running.prefixes != self._taken.prefixes:
            state, _, _ = fleet.read_probation()
            if state and state.is_about(running.prefixes, running.content) and is_open(state, now):
                self._monitored_until = now + PROBATION_SECONDS
            self._taken = running
        if any(each.has_input(running.prefixes) for each in attempts):
            self._monitored_until = now + PROBATION_SECONDS
        record = Attempt(
            id=process, host=fleet.presence.host, process=process, revision=self._taken.revision,
            prefixes=running.prefixes, changed=[*running.prefixes], content=running.content,
            error=self.error or VANISHED, is_pause=True,
        )  # fmt: skip
        pause = next((each for each in attempts if each.id == process), None)
        will = record if self.is_active else None
        may_be_converted = pause is not None and not self.error
        if will != self._will or may_be_converted:
            fleet.write_will(will)
            self._will = will
        if self.error:
            recorded_until = pause.until if pause and replace(pause, until=0) == record else 0
            if recorded_until < now + PAUSE_SECONDS / 2:
                fleet.write_pause(replace(record, until=now + PAUSE_SECONDS))
        elif pause:
            fleet.delete([pause])
