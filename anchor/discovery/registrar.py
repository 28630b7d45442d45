"""Keeps an instance's key while it is healthy."""

from __future__ import annotations

import contextlib
import os
import queue
import signal
import threading
import time
from typing import TYPE_CHECKING, NamedTuple

from anchor.cli.commands.dispatch import connect
from anchor.cli.serve.children import describe_exit
from anchor.cli.terminal.errors import INFO, WARNING, fail, print_error, print_line
from anchor.cli.terminal.output import ERROR, OK, describe_error
from anchor.client import ClientError
from anchor.client.clock import clock
from anchor.client.core.backoff import MAX_BACKOFF_SECONDS, Delays
from anchor.client.core.credentials import VARIABLES
from anchor.client.core.token_file import TokenFile
from anchor.client.discovery.handles import TTL_SECONDS
from anchor.conventions import instances
from anchor.runner import service
from anchor.runner.checks import CheckError, Health, check_of
from anchor.runner.run import EXITED, Run

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Registration

INTERVAL_SECONDS, TIMEOUT_SECONDS, RISE, FALL = 2.0, 2.0, 2, 3

DRAIN_SECONDS = 3.0
"""``sync`` delays a change by up to 2 s while others follow, and the proxy must then reload."""

ECHO_SECONDS = 0.02
"""Signals this close count as one: timeout(1) signals its child, and then the whole group."""

_FIRST_INTERVAL_SECONDS = 0.1
_POLL_SECONDS = 0.25


class _Signal(NamedTuple):
    number: int
    is_from_terminal: bool
    received_at: float


def _open_registration(plan: RunSubcommand, on_error: Callable[[Exception], None]) -> Registration:
    """Return a registration that is not healthy yet. It waits for no node."""
    if (path := os.environ.get(VARIABLES["token_file"])) and not os.environ.get(VARIABLES["token"]):
        TokenFile(path).current()  # The kind of token decides for good whether a client uses TLS.
    return connect(plan, sessions=True).register(
        *plan.operands,
        meta=dict(plan.options.get("meta", ())),
        ttl=plan.seconds("ttl") or TTL_SECONDS,
        prefix=plan.options.get("prefix", instances.PREFIX),
        healthy=False,
        on_error=on_error,
    )


class _Supervisor:
    """Runs the command and the checks of one registration."""

    def __init__(self, plan: RunSubcommand) -> None:
        self._plan = plan
        self._registration: Registration | None = None  # until the credentials can be read
        self._events: queue.SimpleQueue[_Signal | str] = queue.SimpleQueue()  # or the run's events
        self._subject = f"register {plan.operands[0]}"
        self._shares_group = bool(plan.command) and service.is_in_foreground()
        self._command: Run | None = None
        self._started = threading.Event()
        self._left = threading.Event()
        self._was_registered = self._is_reported = self._is_unhealthy = False

    def has_key(self) -> bool:
        return self._registration is not None and self._registration.is_registered

    def run(self) -> int:
        service.receive_signals(
            lambda number, is_from_terminal: self._events.put(
                _Signal(number, is_from_terminal, clock())
            )
        )
        # It starts first, because a lack of threads must not end a running command.
        threading.Thread(target=self._register, daemon=True, name="checks").start()
        if self._plan.command:
            try:
                self._command = Run(
                    self._plan, {}, self._events.put, stdin=True, shares_group=self._shares_group,
                    grace_seconds=service.grace_seconds(self._plan),
                    on_command_exit=lambda: self._events.put("command exited"),
                )  # fmt: skip
            except OSError as error:
                return fail(self._subject, service.describe_start_error(self._plan, error), ERROR)
        self._started.set()
        while (event := self._next_event(_POLL_SECONDS)) is None:
            self._report()
        if isinstance(event, _Signal):
            event = self._stop(event)
        elif self._command is not None:
            self._leave(f"the command {describe_exit(self._command.exit_code)}")
        if self._command is None:
            return OK
        while event != EXITED:
            if isinstance(event, _Signal):
                self._forward(event)
            event = self._events.get()
        self._command.close()
        return service.shell_exit_code(self._command.exit_code)

    def _stop(self, first: _Signal) -> str | None:
        """Deregister, drain and signal the command. Return the run's event if it came first."""
        self._report()
        self._leave(f"stopped by {signal.Signals(first.number).name}")
        seconds = self._plan.seconds("drain")
        seconds = DRAIN_SECONDS if seconds is None else seconds
        if seconds and self._was_registered and not self._has_reached_command(first):
            print_line(f"{self._subject}: draining for {seconds:g} s", INFO)
            drained_at, had_key = clock() + seconds, self.has_key()
            while (remaining := drained_at - clock()) > 0:
                if isinstance(event := self._next_event(min(remaining, _POLL_SECONDS)), str):
                    return event
                if had_key and not self.has_key():  # A failover has delayed the removal.
                    drained_at, had_key = clock() + seconds, False
                if event and event.received_at > first.received_at + ECHO_SECONDS:
                    first = event
                    break
        if self._command is not None:
            self._forward(first)
            self._command.set_deadline(clock() + service.grace_seconds(self._plan))
        return None

    def _next_event(self, seconds: float) -> _Signal | str | None:
        """Return a request to stop or an event of the run. Other signals go to the command."""
        with contextlib.suppress(queue.Empty):
            event = self._events.get(timeout=seconds)
            if isinstance(event, str) or event.number in {signal.SIGTERM, signal.SIGINT}:
                return event
            if self._command is None and event.number in {signal.SIGHUP, signal.SIGQUIT}:
                return event
            self._forward(event)
        return None

    def _forward(self, received: _Signal) -> None:
        if self._command is not None and not self._has_reached_command(received):
            self._command.forward(received.number)

    def _has_reached_command(self, received: _Signal) -> bool:
        return received.is_from_terminal and self._shares_group

    def _leave(self, reason: str) -> None:
        self._left.set()
        print_line(f"{self._subject}: deregistering: {reason}", INFO)
        if self._registration is not None:
            self._registration.close(reason)

    def _report(self) -> None:
        """Print a line when the registration has begun, or has recovered from an error."""
        if (registration := self._registration) is not None:
            self._was_registered |= registration.is_registered
            if self._is_unhealthy or not registration.is_registered or registration.error:
                self._is_reported = False
            elif not self._is_reported:
                self._is_reported = True
                place = f"{registration.instance.address} as {registration.key}"
                print_line(f"{self._subject}: registered {place}", INFO)

    def _report_error(self, error: Exception) -> None:
        self._is_reported = False
        reason = describe_error(error) if isinstance(error, ClientError) else repr(error)
        print_error(f"{self._subject}: {reason}; trying again")

    def _register(self) -> None:
        self._started.wait()
        reported, delays = "", Delays(_POLL_SECONDS, MAX_BACKOFF_SECONDS)
        while self._registration is None:
            try:
                self._registration = _open_registration(self._plan, self._report_error)
            except Exception as error:  # noqa: BLE001 - an unreadable token, or a lack of threads
                if repr(error) != reported:
                    self._report_error(error)
                reported = repr(error)
                time.sleep(delays.next())
        if "check" in self._plan.options:
            self._run_checks(self._registration)
        elif not self._left.is_set():
            self._registration.set_healthy(True)

    def _run_checks(self, registration: Registration) -> None:
        plan, reasons = self._plan, set[str]()  # those printed since it was last healthy
        check = check_of(plan, registration.instance)
        health = Health(plan.options.get("rise", RISE), plan.options.get("fall", FALL))
        interval_seconds = plan.seconds("check-interval") or INTERVAL_SECONDS
        started_at, seconds = clock(), 0.0
        while not self._left.wait(seconds):
            reason = output = ""
            try:
                check(plan.seconds("check-timeout") or TIMEOUT_SECONDS)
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
                registration.set_healthy(False, f"unhealthy: {reason}")
                state = "unhealthy" if health.has_passed else "not healthy yet"
                print_line(f"{self._subject}: {state}: {reason}{output}", WARNING)
            early_seconds = max(_FIRST_INTERVAL_SECONDS, (clock() - started_at) / 4)
            seconds = min(
                interval_seconds, interval_seconds if health.has_passed else early_seconds
            )
