"""Keeps an instance's key while the instance is healthy, and drains it before its command stops.

The main thread decides when the command stops, and only a signal makes it do so. The checks and the
requests to the cluster have their own threads, so neither their delays nor their errors reach it.

In the foreground of a terminal, Ctrl-C reaches the command directly, and leaves no time to drain.

The key is removed as soon as the command exits. After a stop signal, the agent waits 2 s for the
removal, and then drains anyway. If the removal succeeds during the drain, the drain starts again.

A command that cannot start, or that exits unprompted before it has served, leaves a lost instance
whatever its exit code. It has served once a check has passed. Without a check, only its survival
of ``STARTING_SECONDS`` shows that.
"""

from __future__ import annotations

import contextlib
import queue
import signal
import threading
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING

from anchor.agent.runner.checks import CheckError, Health, check_of
from anchor.agent.runner.command import CommandError, describe_exit
from anchor.agent.runner.supervisor import SERVER, Signal, Supervisor
from anchor.client import ClientError, internal
from anchor.client.clock import clock
from anchor.client.core.backoff import MAX_BACKOFF_SECONDS, Delays
from anchor.client.discovery.blocking import close_registrations
from anchor.client.discovery.manager import WAIT_SECONDS
from anchor.conventions.instance_states import STARTING_SECONDS

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.agent.runner.command import Command
    from anchor.agent.runner.run import Run
    from anchor.agent.runner.supervisor import Reporter
    from anchor.client import Registration

DRAIN_SECONDS = 3.0
"""``sync`` delays a change by up to 2 s while others follow, and the proxy must then reload."""

ECHO_SECONDS = 0.02
"""Signals this close count as one: timeout(1) signals its child, and then the whole group."""

# As for systemd, these signals are a clean stop. One may reach the command before this process.
_STOP_CODES = {-signal.SIGTERM, -signal.SIGINT, 128 + signal.SIGTERM, 128 + signal.SIGINT}
# A command that handles the signal may exit with any code, so this process waits for its own.
_LIKELY_STOP_SECONDS, _UNLIKELY_STOP_SECONDS = 1.0, 0.25
_FIRST_INTERVAL_SECONDS = 0.1
_POLL_SECONDS = 0.25


@dataclass(kw_only=True)
class RegistrationAgent:
    """Runs the command and the checks of one instance. ``check`` and the command may be empty."""

    open_registration: Callable[[Callable[[Exception], None]], Registration]
    """Takes a callback for errors, and returns a registration that is not healthy yet."""
    command: Command
    check: str
    health: Health
    drain_seconds: float
    reporter: Reporter

    def __post_init__(self) -> None:
        self._registration: Registration | None = None  # until the credentials can be read
        self._events: queue.SimpleQueue[Signal | Run] = queue.SimpleQueue()  # a stop, or an exit
        self._started = threading.Event()
        self._opened = threading.Event()
        self._left = threading.Event()
        self._maintenance: str | None = None  # as last reported
        self._was_registered = self._is_reported = self._is_unhealthy = False

    def _has_key(self) -> bool:
        return self._registration is not None and self._registration.is_registered

    def run(self) -> int:
        """Return the command's exit code, or 0 without a command. Raises CommandError."""
        supervisor = Supervisor(SERVER, self.reporter, drain=self._events.put)
        # It starts first, because a lack of threads must not end a running command.
        threading.Thread(target=self._register, daemon=True, name="checks").start()
        try:
            run = supervisor.start(self.command, self._events.put) if self.command.words else None
        except CommandError as error:
            self._leave(str(error), is_crash=True)
            close_registrations(None, "register exited", 0)
            raise
        started_at = clock()
        self._started.set()
        while (event := self._next_event(_POLL_SECONDS)) is None:
            self._report()
        if isinstance(event, Signal):
            self._report()
            self._leave(f"stopped by {signal.Signals(event.number).name}")
            supervisor.stop(self._drain(event))
        else:
            self._leave_after_exit(event.exit_code, clock() - started_at)
        if run is not None:
            run.wait()
        if self._has_key():
            self.reporter.error("could not remove the key", "it will expire")
        close_registrations(None, "register exited", 0)  # Do not wait for the cluster again.
        return 0 if run is None else run.exit_code

    def _leave_after_exit(self, code: int, uptime_seconds: float) -> None:
        self._left.set()
        reason = f"the command {describe_exit(code)}"
        has_served = self.health.has_passed if self.check else uptime_seconds >= STARTING_SECONDS
        if code in _STOP_CODES or (code == 0 and has_served):
            self._leave(reason)
            return
        if code == 0:
            reason += " before a check had passed" if self.check else " soon after its start"
        if self._registration is not None and self._has_key():
            internal.set_lost(self._registration, reason)
        is_stop = self._receives_stop(_UNLIKELY_STOP_SECONDS if code else _LIKELY_STOP_SECONDS)
        self._leave(reason, is_crash=not is_stop)

    def _receives_stop(self, seconds: float) -> bool:
        while event := self._next_event(seconds):  # An exit may be reported again.
            if isinstance(event, Signal):
                return True
        return False

    def _drain(self, first: Signal) -> Signal:
        """Wait for proxies, a second signal or an exit. Return the signal for the command."""
        seconds = self.drain_seconds
        if seconds and self._was_registered and not first.has_reached_command:
            self.reporter.info(f"draining for {seconds:g} s")
            drained_at, had_key = clock() + seconds, self._has_key()
            while (remaining := drained_at - clock()) > 0:
                if event := self._next_event(min(remaining, _POLL_SECONDS)):
                    if not isinstance(event, Signal):
                        break
                    if event.received_at > first.received_at + ECHO_SECONDS:
                        return event
                if had_key and not self._has_key():  # A failover has delayed the removal.
                    drained_at, had_key = clock() + seconds, False
        return first

    def _next_event(self, seconds: float) -> Signal | Run | None:
        with contextlib.suppress(queue.Empty):
            return self._events.get(timeout=seconds)
        return None

    def _leave(self, reason: str, *, is_crash: bool = False) -> None:
        self._left.set()
        self._started.set()
        self.reporter.info(f"deregistering: {reason}")
        if is_crash:  # A command that fails at once must leave a record too.
            self._opened.wait(WAIT_SECONDS)
        if self._registration is not None:
            internal.close_registration(self._registration, reason, is_crash=is_crash)

    def _report(self) -> None:
        """Print a line when the registration has begun, or has recovered from an error."""
        if (registration := self._registration) is not None:
            self._was_registered |= registration.is_registered
            if (reason := registration.maintenance) not in {None, self._maintenance}:
                self.reporter.info(f"in maintenance: {reason}")
            self._maintenance = reason
            if self._is_unhealthy or not registration.is_registered or registration.error:
                self._is_reported = False
            elif not self._is_reported:
                self._is_reported = True
                place = f"{registration.instance.address} as {registration.key}"
                self.reporter.info(f"registered {place}")

    def _report_error(self, error: Exception) -> None:
        self._is_reported = False
        self.reporter.error(
            error if isinstance(error, ClientError) else repr(error), "trying again"
        )

    def _register(self) -> None:
        self._started.wait()
        reported, delays = "", Delays(_POLL_SECONDS, MAX_BACKOFF_SECONDS)
        while self._registration is None:
            try:
                self._registration = self.open_registration(self._report_error)
            except Exception as error:  # noqa: BLE001 - an unreadable token, or a lack of threads
                if repr(error) != reported:
                    self._report_error(error)
                reported = repr(error)
                time.sleep(delays.next())
        self._opened.set()
        if self.check:
            self._run_checks(self._registration)
        elif not self._left.is_set():
            self._registration.set_healthy(True)

    def _run_checks(self, registration: Registration) -> None:
        reasons = set[str]()  # those printed since it was last healthy
        health, instance = self.health, registration.instance
        check = check_of(self.check, self.command, (instance.host, instance.port))
        started_at, seconds = clock(), 0.0
        while not self._left.wait(seconds):
            reason = output = ""
            try:
                check(health.timeout_seconds)
            except CheckError as error:
                reason, output = str(error), error.output and f"; its output: {error.output}"
            if self._left.is_set():
                return
            was_healthy = health.is_healthy
            health.record(is_success=not reason)
            if health.is_healthy and not was_healthy:
                reasons.clear()
                self._is_unhealthy = False
                registration.set_healthy(True)
            elif reason and not health.is_healthy and reason not in reasons:
                reasons.add(reason)
                self._is_unhealthy = True
                self._is_reported = False  # ``_report`` may miss a short absence of the key.
                internal.set_failing(registration, f"unhealthy: {reason}", reason + output)
                state = "unhealthy" if health.has_passed else "not healthy yet"
                self.reporter.warning(f"{state}: {reason}{output}")
            seconds = health.interval_seconds
            if not health.has_passed:
                seconds = min(seconds, max(_FIRST_INTERVAL_SECONDS, (clock() - started_at) / 4))
