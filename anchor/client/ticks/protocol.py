"""Claims scheduled times. Both clients' iterators run this code, and so does the simulation.

1. A process waits until its own wall clock reaches a scheduled time. It reads the clock every
   second, because a timer notices neither a suspend nor a clock that is set.
2. It considers only the latest time that is due, and only within the grace period.
3. It reads the schedule's :class:`Record`. If the time is available, it adds the time in a
   transaction that requires the record to be unchanged.
4. The record names the owner of the last claim, so a process whose transaction had an unknown
   outcome finds out from its next read. If another claim came first, nobody gets the earlier time.
5. A restored record lacks the claims that followed the backup. A restore sets the revision to its
   own time (:mod:`anchor.fsm.mvcc.revision_bump`), and no time before that one is claimed.
6. Between claims, a process updates only the record's progress, and again only if the record is
   unchanged. It leaves a restored record alone until a claim has followed the restore, because
   step 5 recognizes such a record by its revision.
7. A process that finds no record creates one that rules out all times until now. The job may be
   new, but its record may also have been deleted after those times have run.
"""

from __future__ import annotations

import os
import secrets
import socket
import time
from dataclasses import dataclass, replace
from datetime import datetime  # noqa: TC003 - for ``get_type_hints(Tick)``
from email.utils import parsedate_to_datetime
from typing import TYPE_CHECKING, Any, NamedTuple

from anchor.client.clock import clock
from anchor.client.entries import entry_of
from anchor.client.errors import ClientError, Refused
from anchor.client.http.arguments import path_of, to_bytes
from anchor.client.http.connections import Request
from anchor.client.http.responses import PARSE_ERRORS, is_transient, revision_of
from anchor.client.ticks.progress import End, Reporter
from anchor.client.ticks.schedule import seconds_of, to_datetime, to_ms
from anchor.client.transactions import Key
from anchor.conventions.defaults import TICK_GRACE_SECONDS
from anchor.conventions.jobs import KEY_SUFFIX, MAX_SKEW_MS, Miss, Outcome, Progress, Record, Run
from anchor.conventions.revisions import time_ms_of
from anchor.conventions.warning_limiter import WarningLimiter

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from datetime import timedelta

    from anchor.client.core.operations import Operations
    from anchor.client.ticks.schedule import Schedule

GRACE_SECONDS = TICK_GRACE_SECONDS
LOGGER = "anchor.client.ticks"

POLL_SECONDS = 1.0
_HEARTBEAT_SECONDS = 30.0
_UPDATE_ATTEMPTS, _REQUEST_SECONDS = 3, 5.0
MAX_UPDATE_SECONDS = 2 * _UPDATE_ATTEMPTS * _REQUEST_SECONDS
REPEAT_WARNING_SECONDS = 300.0
INFO, WARNING = 20, 30  # the levels of ``logging``


@dataclass(frozen=True, slots=True)
class Tick:
    """A scheduled ``time`` that this process has claimed, as an aware datetime.

    ``previous`` is the last earlier time that any process claimed, or None for the first tick.
    ``last_success`` is the time of the last successful run, or None if none is recorded. It may be
    older than the truth, but never newer.
    """

    time: datetime
    previous: datetime | None
    last_success: datetime | None = None


class Host:
    """The wall clock, identity and log of a process. The simulation replaces them."""

    def __init__(self) -> None:
        self._nonce = secrets.token_hex(8)

    def wall_clock_ms(self) -> int:
        """Return the wall clock's time since the Unix epoch."""
        return int(1000 * time.time())

    def monotonic(self) -> float:
        """Return seconds on a clock that is never set."""
        return clock()

    def name(self) -> str:
        """Return the host's name."""
        return socket.gethostname()

    def owner(self) -> str:
        """Return a name that no other iterator has, not even a copy in a forked process."""
        return f"process {os.getpid()} on {self.name()} ({self._nonce})"

    def log(self, level: int, message: str) -> None:
        """Log a message."""
        import logging  # noqa: PLC0415 - it would slow down every import of the client

        logging.getLogger(LOGGER).log(level, "%s", message)


class _Reading(NamedTuple):
    record: Record
    mod_revision: int  # 0 if the key does not exist
    node_ms: int  # the clock of the node that responded
    revision: int

    def may_lack_claim(self, time_ms: int, now_ms: int) -> bool:
        """Return whether the cluster was restored after a time, from a record that is older."""
        written_ms, restored_ms = time_ms_of(self.mod_revision), time_ms_of(self.revision)
        # A restore whose clock was far ahead must not stop the schedule until then.
        return written_ms < time_ms <= restored_ms <= max(now_ms, self.node_ms) + MAX_SKEW_MS


class _Claim(NamedTuple):
    time_ms: int
    previous_ms: int | None
    success_ms: int | None
    run: Run


class TickProtocol:
    """One process's share of a schedule. Only one call of ``next`` may run at a time."""

    retry_seconds = 5.0
    """How soon ``heartbeat`` repeats a failed update, and so how often a caller should call it."""

    def __init__(
        self,
        operations: Operations[Any],
        name: str | bytes,
        schedule: Schedule,
        grace: float | timedelta,
        host: Host | None = None,
    ) -> None:
        raw_name = to_bytes(name, "name")
        if not raw_name:
            raise ValueError("the name of a schedule must have at least one byte")
        self._grace_ms = 1000 * seconds_of("grace", grace)
        if self._grace_ms < 1000:
            raise ValueError(f"grace must be at least 1 second, not {grace}: a claim takes time")
        self.is_closed = False
        self.is_loop = True
        """Whether a call of ``next`` means that the previous run has succeeded."""
        self.is_running = False
        """Whether the latest run has not ended. Until then, the caller calls ``heartbeat``."""
        self._name = raw_name.decode(errors="backslashreplace")
        self._key = raw_name + KEY_SUFFIX
        self._operations = operations
        self._schedule = schedule
        self._host = host or Host()
        self._period = range(0)  # from the latest due time to the next one
        self._max_interval_ms = schedule.max_interval_ms(self._current_period().stop)
        # These are compared only for equality, because the clock may be set back.
        self._settled: int | None = None  # the last time that was claimed or given up
        self._announced: int | None = None
        self._pending: _Claim | None = None  # its transaction may have been applied
        self._claim: _Claim | None = None  # of the latest run
        self._end: End | None = None  # until it is written
        self._success_ms: int | None = None  # of the latest run
        self._implied_ms: int | None = None  # the start of the last run that ``next`` has ended
        self._delegates = False  # Another thread or process has reported that run as failed.
        self._has_seen_record = False
        self._is_outdated = False  # whether the record may misstate this process's run
        self._is_starting = True
        self._update_at = 0.0
        self._clock_error_ms = 0  # only if it exceeds MAX_SKEW_MS
        self._may_write = False
        self._is_unavailable = False
        self._warnings = WarningLimiter(REPEAT_WARNING_SECONDS)

    @property
    def next_time(self) -> datetime:
        """The first scheduled time after now."""
        return self._datetime(self._schedule.after(self._host.wall_clock_ms()))

    async def next(self, pause: Callable[[float], Awaitable[None]]) -> Tick | None:
        """Wait for a time that this process wins; None once closed. Raises permanent errors."""
        if self._claim and self.is_loop and self.is_running and not self._delegates:
            self._implied_ms = self._claim.run.start_ms
            await self.finish(0)
        delays = self._operations.delays(POLL_SECONDS, POLL_SECONDS)
        while not self.is_closed:
            period = self._current_period()
            if period.start == self._settled:
                if self._announced != period.stop:
                    self._announced = period.stop
                    self._log(INFO, f"the next run is at {self._show(period.stop)}")
                if period.stop - self._host.wall_clock_ms() > 1000 * POLL_SECONDS:
                    await self.heartbeat()
                await pause(
                    min(POLL_SECONDS, max(1, period.stop - self._host.wall_clock_ms()) / 1000)
                )
                continue
            try:
                if tick := await self._compete(period.start):
                    return tick
            except ClientError as error:
                if not is_transient(error):
                    raise
                self._report_outage(error)
                await pause(delays.next())
        return None

    async def heartbeat(self) -> None:
        """Update the record's progress, unless that was done recently. Only logs an error."""
        if self._host.monotonic() >= self._update_at:
            await self._update()

    async def finish(self, exit_code: int, error: str = "") -> None:
        """Record the outcome of the latest run."""
        if self._claim is None:
            raise RuntimeError("there is no run to report; call report() after receiving a tick")
        error = error or (f"exited with {exit_code}" if exit_code else "")
        time_ms, run = self._claim.time_ms, self._claim.run
        outcome = Outcome(run.host, run.start_ms, self._reporter().now_ms, exit_code, error)
        self._success_ms = None if error else time_ms
        await self._record(End(time_ms, outcome))

    async def abandon(self, *, is_skipped: bool = False) -> None:
        """Record that the latest run was interrupted, or that a lock has skipped it."""
        if self._claim:
            run = self._claim.run
            how = "was skipped by a held lock" if is_skipped else "was interrupted"
            how += ", or left its loop without report(0)," if self.is_loop else ""
            miss = Miss(run.start_ms, self._reporter().now_ms, f"the run on {run.host} {how}")
            await self._record(End(self._claim.time_ms, miss, is_skipped))

    async def leave(self, error: object = None) -> None:
        """End the iteration, and a run that ``error`` has cut short. It retries a delayed write."""
        self.is_closed = True
        if self.is_running and isinstance(error, Exception):
            await self.finish(1, f"raised {type(error).__name__}")  # Its text may hold a secret.
        elif self.is_running:
            await self.abandon()
        elif self._is_outdated:
            await self._update()

    async def _record(self, end: End) -> None:
        self._end, self.is_running, self._is_outdated = end, False, True
        await self._update()

    async def _update(self) -> None:
        self._update_at = self._host.monotonic() + self.retry_seconds
        try:
            for _ in range(_UPDATE_ATTEMPTS):
                reading = await self._read(_REQUEST_SECONDS)
                # Another thread may end the run. This order sees the run or its end, or both.
                run = self._claim.run if self._claim and self.is_running else None
                end = self._end
                if await self._write_progress(reading, run, end):
                    self._update_at = self._host.monotonic() + _HEARTBEAT_SECONDS
                    self._is_starting = False
                    self._recover()
                    if self._end is end:  # Another thread may have reported meanwhile.
                        self._end, self._is_outdated = None, self.is_running
                    return
        except ClientError as error:
            if self.is_running or self._end:
                self._report_outage(error)

    async def _write_progress(self, reading: _Reading, run: Run | None, end: End | None) -> bool:
        """Return False if the record changed between the read and the write."""
        record, mod_revision, node_ms, revision = reading
        if not mod_revision and not self.is_closed:
            record = self._first_record(reading)
        elif not mod_revision or record.predates_restore(revision, node_ms):
            return True
        reporter, key = self._reporter(), Key(self._key)
        end = self._unless_overruled(end, record)
        progress = reporter.with_schedule(record.progress, is_starting=self._is_starting)
        progress = reporter.with_run(progress, run, end)
        updated = replace(record, schedule=str(self._schedule), progress=progress)
        is_edited = self._is_starting and updated != record
        if progress == reading.record.progress and not is_edited:
            return True
        put = key.put(updated.encode())
        is_unchanged = key.mod_revision == mod_revision
        result = await self._operations.txn([is_unchanged], [put], timeout=_REQUEST_SECONDS)
        return result.succeeded

    def _unless_overruled(self, end: End | None, record: Record) -> End | None:
        """Drop an implied success if the run's worker has reported a failure, and imply no more."""
        last = record.progress.last
        if not (last and last.error and last.start_ms == self._implied_ms):
            return end
        self._delegates = True
        if self._claim and self._claim.run.start_ms == self._implied_ms:
            self._success_ms = end = None
        return end

    def _first_record(self, reading: _Reading) -> Record:
        reporter = self._reporter()
        first_ms = last_ms = min(reporter.host_ms, reporter.now_ms)
        if self._has_seen_record:  # It was deleted, perhaps with a claim from a faster clock.
            last_ms = max(reporter.now_ms, reading.node_ms) + MAX_SKEW_MS
        elif reading.may_lack_claim(first_ms, reporter.host_ms):
            last_ms = time_ms_of(reading.revision)
        ranges, progress = ((first_ms, last_ms),), reporter.with_next(Progress())
        return Record(0, reporter.owner, str(self._schedule), ranges, progress)

    def _reporter(self) -> Reporter:
        host_ms = self._host.wall_clock_ms()
        times = self._grace_ms, self._max_interval_ms, host_ms - self._clock_error_ms, host_ms
        return Reporter(self._host.owner(), self._schedule, *times)

    def _current_period(self) -> range:
        now_ms = self._host.wall_clock_ms()
        if now_ms not in self._period:
            self._period = range(self._schedule.latest(now_ms), self._schedule.after(now_ms))
        return self._period

    async def _compete(self, due_ms: int) -> Tick | None:
        """Make one attempt to claim a time. It stays unsettled if the record changed meanwhile."""
        record, mod_revision, node_ms, _ = reading = await self._read()
        owner, pending, key = self._host.owner(), self._pending, Key(self._key)
        if pending and (record.time_ms, record.owner) == (pending.time_ms, owner):
            return self._deliver(pending)
        if not self._may_write:
            # This writes nothing. It reveals a missing permission now and not at the first run.
            await self._operations.txn([key.version == 0, key.version > 0], [key.put("")])
            self._may_write = True
        now_ms = self._host.wall_clock_ms()
        blocked_until = record.blocked_until(due_ms, max(now_ms, node_ms))
        self._check_other_processes(record, blocked_until, now_ms)
        if not mod_revision and not self.is_closed:
            put = key.put(self._first_record(reading).encode())
            if (await self._operations.txn([key.mod_revision == 0], [put])).succeeded:
                self._settled, self._has_seen_record = due_ms, True
        elif blocked_until is not None or self._is_missed(due_ms):
            self._settled = due_ms
        elif reading.may_lack_claim(due_ms, now_ms):
            self._settled = due_ms
            reason = "which may have run before the cluster was restored"
            self._warn("restored", f"skipped the run at {self._show(due_ms)}, {reason}")
        elif not self.is_closed:
            claim, claimed = self._prepare_claim(reading, due_ms)
            self._pending, self._is_outdated = claim, True
            put = key.put(claimed.encode())
            outcome = await self._operations.txn([key.mod_revision == mod_revision], [put])
            if outcome.succeeded:
                return self._deliver(claim)
        self._recover()
        return None

    def _prepare_claim(self, reading: _Reading, due_ms: int) -> tuple[_Claim, Record]:
        record, _, node_ms, revision = reading
        reporter, progress = self._reporter(), record.progress
        run = Run(reporter.owner, self._host.name(), reporter.now_ms, reporter.now_ms, self.is_loop)
        if record.predates_restore(revision, node_ms):
            progress = progress.after_restore()
        end = self._unless_overruled(self._end, record)
        if record.time_ms == self._success_ms:  # A frequent job may not have written it.
            progress = reporter.with_success(progress, record.time_ms)
        progress = reporter.with_claim(reporter.with_run(progress, None, end), run)
        claimed = record.with_claim(due_ms, reporter.owner, self._schedule, node_ms)
        success_ms = progress.success_ms if (progress.success_ms or 0) < due_ms else None
        claim = _Claim(due_ms, record.previous(due_ms), success_ms, run)
        return claim, replace(claimed, progress=progress)

    def _deliver(self, claim: _Claim) -> Tick | None:
        time_ms, previous_ms, success_ms, _ = claim
        self._pending, self._settled = None, time_ms
        self._recover()
        if self._is_missed(time_ms):
            return None
        self._claim, self._end, self.is_running = claim, None, True  # The claim included the end.
        self._update_at = self._host.monotonic() + _HEARTBEAT_SECONDS
        if previous_ms is not None and self._schedule.after(previous_ms) < time_ms:
            between = f"{self._show(previous_ms)} and {self._show(time_ms)}"
            self._warn("skipped", f"skipped the times between {between}, which no process claimed")
        earlier = (None if ms is None else self._datetime(ms) for ms in (previous_ms, success_ms))
        return Tick(self._datetime(time_ms), *earlier)

    async def _read(self, timeout: float | None = None) -> _Reading:
        sent_ms = self._host.wall_clock_ms()
        request = Request("GET", path_of(self._key), None, {"Accept": "application/json"})
        response = await self._operations._call(request, timeout)  # noqa: SLF001 - for its Date
        now_ms = self._host.wall_clock_ms()
        try:
            node_ms = to_ms(parsedate_to_datetime(response.headers.get("Date", "")))
        except PARSE_ERRORS:
            node_ms = now_ms
        self._clock_error_ms = 0
        if not sent_ms - MAX_SKEW_MS <= node_ms <= now_ms + MAX_SKEW_MS:
            self._clock_error_ms = now_ms - node_ms
            clocks = f"{self._show(now_ms)}, but a node's shows {self._show(node_ms)}"
            self._warn("clock", f"this host's clock shows {clocks}; correct the wrong one")
        revision = revision_of(response)
        if response.status == 404:
            return _Reading(Record(), 0, node_ms, revision)
        entry, self._has_seen_record = entry_of(response), True
        try:
            return _Reading(Record.decode(entry.value), entry.mod_revision, node_ms, revision)
        except PARSE_ERRORS:
            detail = f"the key {self._key_text} holds other data; delete it, or choose another name"
            raise Refused("not_a_schedule", detail, 409) from None

    def _is_missed(self, time_ms: int) -> bool:
        """Return whether the grace period of a time is over, and report it if so."""
        if self._host.wall_clock_ms() - time_ms <= self._grace_ms:
            return False
        late = f"more than {self._grace_ms / 1000:g} s late"
        self._warn("missed", f"skipped the run at {self._show(time_ms)}, which would be {late}")
        return True

    def _check_other_processes(
        self, record: Record, blocked_until: int | None, now_ms: int
    ) -> None:
        if blocked_until is not None and blocked_until > now_ms + MAX_SKEW_MS:
            self._warn(
                "blocked",
                f"the times up to {self._show(blocked_until)} are already claimed, most recently "
                f"by {record.owner}; correct the clock of that host or this one, and delete the "
                f"key {self._key_text} if those times should run again",
            )
        elif record.time_ms > now_ms + MAX_SKEW_MS:
            claim = f"{record.owner} claimed {self._show(record.time_ms)}"
            self._warn("ahead", f"{claim}, which is in the future; correct that host's clock")
        if record.schedule and record.schedule != str(self._schedule):
            self._warn(
                "schedule",
                f"the schedule is {str(self._schedule)!r} here, but the job's record has "
                f"{record.schedule!r}; all processes should use the same",
            )

    def _report_outage(self, error: ClientError) -> None:
        if not self._is_unavailable:
            self._is_unavailable = True
            self._log(WARNING, f"{error}; retrying")

    def _recover(self) -> None:
        if self._is_unavailable:
            self._is_unavailable = False
            self._log(INFO, "the cluster is available again")

    def _warn(self, kind: str, message: str) -> None:
        if self._warnings.allow(clock(), kind):
            self._log(WARNING, message)

    def _log(self, level: int, message: str) -> None:
        self._host.log(level, f"{self._name}: {message}")

    @property
    def _key_text(self) -> str:
        return repr(self._name + KEY_SUFFIX.decode())

    def _datetime(self, time_ms: int) -> datetime:
        return to_datetime(time_ms, self._schedule.zone)

    def _show(self, time_ms: int) -> str:
        return self._datetime(time_ms).isoformat()
