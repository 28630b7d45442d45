"""The record of a scheduled job, in the key ``NAME.ticks``, and the state that follows from it.

The record has the claims, which keep a time from running twice, and a :class:`Progress`, which is
for the verdict. A write by 0.12.0 erases the fields that it does not know, so a missing field never
warns.
:mod:`anchor.client.ticks.protocol` writes the record.
"""

from __future__ import annotations

import json
import math
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple, Protocol

from anchor.conventions.revisions import time_ms_of

KEY_SUFFIX = b".ticks"
"""The key is not below ``NAME/``, where it would count as a holder of the lock ``NAME``."""

USUAL_PREFIX = b"jobs/"
"""``doctor`` and the metrics cover the jobs whose names start with this."""

LOST, OVERDUE, FAILED, STALLED = PROBLEMS = ("lost", "overdue", "failed", "stalled")
RUNNING, OK, UNKNOWN = "running", "ok", "unknown"
STATES = (*PROBLEMS, RUNNING, OK, UNKNOWN)
"""A job has the first of these that applies."""

LOST_AFTER_MS = 180_000  # since a run's last heartbeat
OVERDUE_AFTER_MS = 60_000  # since the end of the grace period
DEPLOY_MS = 120_000  # A run that starts so soon after a miss may be a victim of the same deploy.
RESTORE_MS = 3_600_000  # the least time that the hosts get to find a restored cluster
FREQUENT_MS = 60_000
"""A job with a shorter interval writes less, so that it does not push other keys' history out."""
MAX_RUNS = 4  # that a record lists as unfinished
MAX_RANGES = 8
MAX_SKEW_MS = 10_000
"""Clocks that differ by more than this are reported, and a claim further ahead blocks nothing."""

_MAX_TEXT_CHARACTERS = 300
_MAX_WAIT_MS = 100 * 366 * 86_400_000  # so that a deadline is still a date
_EPOCH, _MILLISECOND = datetime(1970, 1, 1, tzinfo=UTC), timedelta(milliseconds=1)
_PARSE_ERRORS = (ValueError, LookupError, TypeError, AttributeError, OverflowError, RecursionError)


class _Schedule(Protocol):
    def after(self, time_ms: int) -> int: ...


class Run(NamedTuple):
    """A run that has not reported its end. ``seen_ms`` is the time of its last heartbeat.

    A run that ``is_loop`` is the body of a Python loop. An ordinary stop may kill its process
    without a report, so it becomes a :class:`Miss` where a run of ``cron`` is lost.
    """

    owner: str
    host: str
    start_ms: int
    seen_ms: int
    is_loop: bool = False

    def to_json(self) -> dict[str, object]:
        """Return the fields for the record and the API."""
        times = {"start": _text(self.start_ms), "seen": _text(self.seen_ms)}
        return {"owner": self.owner, "host": self.host, **times}


class Outcome(NamedTuple):
    """A finished run. ``error`` continues "the run ...", and is empty after a success."""

    host: str
    start_ms: int
    end_ms: int
    exit_code: int
    error: str = ""

    def to_json(self) -> dict[str, object]:
        """Return the fields for the record and the API."""
        times = {"start": _text(self.start_ms), "end": _text(self.end_ms)}
        return {"host": self.host, **times, "exit_code": self.exit_code, "error": self.error}


class Miss(NamedTuple):
    """A run that was skipped, interrupted or never started. ``reason`` is a whole clause."""

    start_ms: int
    end_ms: int
    reason: str

    def __str__(self) -> str:
        return f"{self.reason} at {_seconds(self.end_ms)}"

    def to_json(self) -> dict[str, object]:
        """Return the fields for the record."""
        return {"start": _text(self.start_ms), "end": _text(self.end_ms), "reason": self.reason}


class Progress(NamedTuple):
    """The newest run with an outcome (``last``), the unfinished ones, and the next scheduled time.

    ``due_ms`` is the end of that time's grace period, or None if no process promises a claim.
    ``success_ms`` is the scheduled time of a successful run, usually the newest.
    ``misses`` has the first and the latest miss since ``last``.
    ``max_wait_ms`` is the schedule's longest interval plus the grace period.
    """

    last: Outcome | None = None
    running: tuple[Run, ...] = ()
    next_ms: int | None = None
    due_ms: int | None = None
    success_ms: int | None = None
    misses: tuple[Miss, ...] = ()
    max_wait_ms: int | None = None

    def at(self, now_ms: int) -> Progress:
        """Turn silent loops into misses, and drop lost runs after which another has finished."""
        progress, running = self, []
        for run in self.running:
            is_live = run.seen_ms >= now_ms - LOST_AFTER_MS
            if run.is_loop and not is_live:
                reason = f"the run on {run.host} ended without an outcome; it was last seen"
                progress = progress.with_miss(Miss(run.start_ms, run.seen_ms, reason))
            elif is_live or not self.last or run.seen_ms >= self.last.start_ms:
                running.append(run)
        return progress._replace(running=tuple(running))

    def with_miss(self, miss: Miss) -> Progress:
        """Add a miss, unless a newer run has an outcome or it may share the first one's cause."""
        if self.last and miss.start_ms <= self.last.start_ms:
            return self
        if self.misses and miss.start_ms < self.misses[0].end_ms + DEPLOY_MS:
            return self
        return self._replace(misses=(*self.misses[:1], miss))

    def after_restore(self) -> Progress:
        """Return what is still true of a backup's progress. Its runs may have ended long ago."""
        return Progress(self.last, success_ms=self.success_ms)

    def encode(self) -> dict[str, object]:
        """Return the fields for the record. Loops stand apart, or 0.12.0 would call them lost."""
        fields = self.to_json() | {
            "running": [run.to_json() for run in self.running if not run.is_loop],
            "loops": [run.to_json() for run in self.running if run.is_loop],
            "misses": [miss.to_json() for miss in self.misses],
            "max_wait_ms": self.max_wait_ms,
        }
        return {name: value for name, value in fields.items() if value}

    def to_json(self) -> dict[str, object]:
        """Return the fields for the record and the API."""
        return {
            "last": self.last.to_json() if self.last else None,
            "running": [run.to_json() for run in self.running],
            "next": None if self.next_ms is None else _text(self.next_ms),
            "due": None if self.due_ms is None else _text(self.due_ms),
            "last_success": None if self.success_ms is None else _text(self.success_ms),
        }


@dataclass(frozen=True, slots=True)
class Record:
    """The claims of one schedule. ``ranges`` are sorted and disjoint, and include their ends.

    This is the value of the schedule's key. The latest claimed time alone would prevent duplicates,
    but one claim from a clock that is a year ahead would then stop the schedule for a year. The
    record therefore holds ranges of claimed times, and the gap before such a claim stays available.
    Ranges only ever grow and merge, so no time is claimed twice, whatever the clocks say. Clocks
    decide only which gaps are given up.

    Before the first claim, ``time_ms`` is 0, and one range rules out the times before the record's
    creation. Without that range, every process would find the job due at once.
    """

    time_ms: int = 0
    owner: str = ""
    schedule: str = ""
    ranges: tuple[tuple[int, int], ...] = ()
    progress: Progress = Progress()  # noqa: RUF009 - it is immutable

    def blocked_until(self, time_ms: int, now_ms: int) -> int | None:
        """Return the end of the range that rules out claiming a time, or None if it is available.

        A later claim rules it out too, which keeps ticks in order, unless that claim is far ahead.
        """
        horizon = max(time_ms, now_ms) + MAX_SKEW_MS
        ends = [last for first, last in self.ranges if time_ms <= last and first <= horizon]
        return max(ends, default=None)

    def predates_restore(self, revision: int, now_ms: int) -> bool:
        """Return whether the cluster, which is at ``revision``, was restored after every claim."""
        restored_ms = time_ms_of(revision)
        # A restore whose clock was far ahead must not count until then.
        is_past = restored_ms <= now_ms + MAX_SKEW_MS
        return is_past and self.blocked_until(restored_ms, now_ms) is None

    def previous(self, time_ms: int) -> int | None:
        """Return the last claimed time before an available one, or None."""
        ends = [last for _, last in self.ranges if last < time_ms]
        return max(ends) if ends and self.time_ms else None

    def with_claim(self, time_ms: int, owner: str, schedule: _Schedule, now_ms: int) -> Record:
        """Return the record after a claim of an available time."""
        ranges = sorted([*self.ranges, (time_ms, time_ms)])

        def merge_with_next(index: int) -> None:
            ranges[index : index + 2] = [(ranges[index][0], ranges[index + 1][1])]

        def distance_of_gap(index: int) -> int:
            return max(ranges[index][1] - now_ms, now_ms - ranges[index + 1][0])

        position = ranges.index((time_ms, time_ms))
        if position and schedule.after(ranges[position - 1][1]) >= time_ms:
            merge_with_next(position - 1)
        while len(ranges) > MAX_RANGES:
            merge_with_next(max(range(len(ranges) - 1), key=distance_of_gap))
        return Record(time_ms, owner, str(schedule), tuple(ranges), self.progress)

    def encode(self) -> str:
        """Return the record as JSON that an operator can read."""
        claimed = [[_text(first), _text(last)] for first, last in self.ranges]
        last_claim = {"time": _text(self.time_ms), "owner": self.owner, "schedule": self.schedule}
        return json.dumps({**last_claim, "claimed": claimed, **self.progress.encode()})

    @classmethod
    def decode(cls, value: bytes) -> Record:
        """Parse a record. Raises ValueError."""
        try:
            fields = json.loads(value)
            ranges = tuple((_parse(first), _parse(last)) for first, last in fields["claimed"])
            owner, schedule = str(fields["owner"]), str(fields["schedule"])
            return cls(_parse(fields["time"]), owner, schedule, ranges, _parse_progress(fields))
        except _PARSE_ERRORS as error:
            raise ValueError("the value is not the record of a job") from error


class Job(NamedTuple):
    """A job at one moment. Without a write, its ``state`` lasts at least until ``stable_ms``."""

    name: bytes
    state: str
    record: Record
    stable_ms: float
    is_restored: bool = False  # since the last claim

    def to_json(self) -> dict[str, object]:
        """Return the fields for the API, except the name."""
        record = self.record
        claimed = _text(record.time_ms) if record.time_ms else None
        claim = {"schedule": _short(record.schedule), "claimed": claimed}
        remarks = {"problem": self.problem, "note": self.note}
        return {"state": self.state, **claim, **record.progress.to_json(), **remarks}

    @property
    def is_ok(self) -> bool:
        """Whether its latest run has succeeded. The next one may be running, but not for ever."""
        progress = self.record.progress
        if self.state != RUNNING or progress.last is None or progress.misses:
            return self.state == OK
        run, *others = progress.running  # The others may have crashed a moment ago.
        return not others and run.seen_ms <= progress.last.end_ms + 2 * (progress.max_wait_ms or 0)

    @property
    def problem(self) -> str | None:
        """What is wrong, as a clause for an operator. It contains text from the record."""
        last, running, next_ms, *_ = progress = self.record.progress
        if self.state == LOST:
            run = min(running, key=lambda each: each.seen_ms)
            return f"the run on {run.host} has sent no heartbeat since {_seconds(run.seen_ms)}"
        if self.state == OVERDUE:
            missed = "since the restore" if self.is_restored else f"for {_seconds(next_ms or 0)}"
            return f"no host has started the run {missed}"
        if self.state == FAILED and last:
            return f"the run on {last.host} {last.error} at {_seconds(last.end_ms)}"
        if self.state == STALLED:
            return f"at least two runs in a row did not complete: {progress.misses[-1]}"
        return None

    @property
    def note(self) -> str | None:
        """Why a job without a problem has no outcome for its latest time, as a clause."""
        claimed_ms, progress = self.record.time_ms, self.record.progress
        if self.state == OK and progress.last and claimed_ms > progress.last.end_ms:
            return "it runs often, so a repeated outcome is recorded only once a minute"
        if self.state != UNKNOWN:
            return None
        if self.is_restored:
            return "it has not run since the cluster was restored"
        if progress.misses:
            return str(progress.misses[-1])
        if claimed_ms:
            return f"the run for {_seconds(claimed_ms)} has reported no outcome"
        return "it has not run yet"


def parse_job(key: bytes, value: bytes, revision: int, now_ms: int) -> Job | None:
    """Return the job that a key records, if any. ``revision`` is the cluster's current one."""
    if not key.endswith(KEY_SUFFIX):
        return None
    try:
        record = Record.decode(value)
    except ValueError:
        return None
    return job_of(key.removesuffix(KEY_SUFFIX), record, revision, now_ms)


def job_of(name: bytes, record: Record, revision: int, now_ms: int) -> Job:
    """Decide the state of a job."""
    progress = record.progress.at(now_ms)
    if is_restored := record.predates_restore(revision, now_ms):  # Only a claim may update it.
        wait_ms, progress = progress.max_wait_ms, progress.after_restore()
        if wait_ms:
            progress = progress._replace(due_ms=time_ms_of(revision) + max(wait_ms, RESTORE_MS))
    last, running, _, due_ms, *_ = progress
    deadline_ms: float
    if running:
        late_state, deadline_ms = LOST, min(run.seen_ms for run in running) + LOST_AFTER_MS
    else:
        late_state, deadline_ms = OVERDUE, math.inf if due_ms is None else due_ms + OVERDUE_AFTER_MS
    if now_ms > deadline_ms:
        state, deadline_ms = late_state, math.inf
    elif last and last.error:
        state = FAILED
    elif len(progress.misses) > 1:
        state = STALLED
    elif running:
        state = RUNNING
    else:
        is_recent = last and due_ms and record.time_ms <= last.end_ms + FREQUENT_MS
        state = OK if is_recent and not (progress.misses or is_restored) else UNKNOWN
    return Job(name, state, replace(record, progress=progress), deadline_ms, is_restored)


def _parse_progress(fields: dict[str, Any]) -> Progress:
    """Ignore a malformed progress, which must not stop the schedule."""
    try:
        last = _parse_outcome(fields["last"]) if "last" in fields else None
        runs = [_parse_run(each) for each in fields.get("running", [])[:MAX_RUNS]]
        runs += [_parse_run(each, is_loop=True) for each in fields.get("loops", [])[:MAX_RUNS]]
        next_ms, due_ms, success_ms = (
            _parse(fields[n]) if n in fields else None for n in ("next", "due", "last_success")
        )
        misses = tuple(
            Miss(_parse(each["start"]), _parse(each["end"]), _short(each["reason"]))
            for each in fields.get("misses", [])[:2]
        )
        max_wait_ms = min(max(0, int(fields.get("max_wait_ms", 0))), _MAX_WAIT_MS) or None
    except _PARSE_ERRORS:
        return Progress()
    running = tuple(sorted(runs, key=lambda each: each.start_ms)[:MAX_RUNS])
    return Progress(last, running, next_ms, due_ms, success_ms, misses, max_wait_ms)


def _parse_outcome(fields: dict[str, Any]) -> Outcome:
    times = _parse(fields["start"]), _parse(fields["end"])
    return Outcome(
        _short(fields["host"]), *times, int(fields["exit_code"]), _short(fields["error"])
    )


def _parse_run(fields: dict[str, Any], *, is_loop: bool = False) -> Run:
    times = _parse(fields["start"]), _parse(fields["seen"])
    return Run(_short(fields["owner"]), _short(fields["host"]), *times, is_loop)


def _short(text: str) -> str:
    return text[:_MAX_TEXT_CHARACTERS].encode(errors="replace").decode()


def _text(time_ms: int) -> str:
    return (_EPOCH + time_ms * _MILLISECOND).isoformat()


def _seconds(time_ms: int) -> str:
    return f"{_EPOCH + time_ms * _MILLISECOND:%Y-%m-%d %H:%M:%S} UTC"


def _parse(text: str) -> int:
    time = datetime.fromisoformat(text)
    time.astimezone(UTC)  # It raises for a time that ``_text`` could not show.
    return (time - _EPOCH) // _MILLISECOND
