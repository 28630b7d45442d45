"""Keeps a target in step with the keys, in a thread of its own.

It compares the desired content with the actual one instead of handling single events, so a restart,
a compaction or a lost event needs no code of its own.
"""

from __future__ import annotations

import contextlib
import threading
from typing import TYPE_CHECKING

from anchor.agent.delivery.source import Source, warn_of_empty, warn_of_floor
from anchor.agent.delivery.target import DeliveryError, StoppedError
from anchor.client import ClientError
from anchor.client.clock import clock
from anchor.client.core.backoff import OUTAGE_SECONDS, Delays

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from fractions import Fraction

    from anchor.agent.delivery.rollout.host import Rollout
    from anchor.agent.delivery.source import Input
    from anchor.agent.delivery.survivor import Survivor
    from anchor.agent.delivery.target import Target
    from anchor.agent.runner.supervisor import Reporter
    from anchor.client import Client

DEBOUNCE_SECONDS, MAX_DEBOUNCES = 0.1, 20
"""A change is delivered once no other has followed for this time, or after that many times it."""

MIN_RETRY_SECONDS, MAX_RETRY_SECONDS = 1.0, 60.0
RECHECK_SECONDS = 10.0  # between comparisons, which repair a target that another program changed


class Reconciler:
    """Call ``start``, and later ``close``."""

    def __init__(  # noqa: PLR0913 - the policies are optional keywords
        self,
        client: Client,
        prefixes: Sequence[bytes],
        target: Target,
        reporter: Reporter,
        *,
        rollout: Rollout | None = None,
        debounce_seconds: float | None = None,
        min_healthy: Fraction | None = None,
        survivor: Survivor | None = None,
    ) -> None:
        """``reporter`` gets each error that does not repeat the last one."""
        self._client, self._target, self._reporter = client, target, reporter
        self._debounce_seconds = DEBOUNCE_SECONDS if debounce_seconds is None else debounce_seconds
        self._source = Source(client, prefixes, self._on_change, self._report, min_healthy)
        self._keys: Input | None = None  # of the last step
        self._changed = threading.Event()
        self._woken = threading.Event()
        self._applying = threading.Lock()
        self._is_closed = False
        self._reported = self._stale_error = ""
        self._survivor = survivor
        self._has_started_stale = False
        self._rollout = rollout
        if rollout is not None:
            rollout.attach(target, self._applying, self.wake, self._await_quiet, self._report)

    def wake(self) -> None:
        """Compare the target with the keys again soon. Any thread may call this."""
        self._woken.set()

    def step(self) -> None:
        """Bring the target up to date. Raises DeliveryError or ClientError."""
        keys = self._read()
        if self._rollout is not None:
            self._rollout.step(keys)
        else:
            self._deliver(keys)

    def _start_stale(self) -> bool:
        """Deliver a survivor's keys, if they would be the first. Return whether that was done."""
        if self._survivor is None or self._keys is not None or self._has_started_stale:
            return False
        if keys := self._survivor.read():
            self._deliver(keys)
            self._has_started_stale = True
        return self._has_started_stale

    def _try_stale_start(self) -> None:
        """Only report a failure, because the step that follows may have a cache."""
        try:
            self._start_stale()
        except StoppedError:
            raise
        except (ClientError, DeliveryError) as error:
            if str(error) != self._stale_error:
                self._stale_error = str(error)
                self._report(error)

    def _run_once(self) -> None:
        if not self._start_stale():
            self.step()

    def _read(self) -> Input:
        may_be_in_burst = self._keys is None and self._debounce_seconds > DEBOUNCE_SECONDS
        if may_be_in_burst and self._source.has_changed_within(self._debounce_seconds):
            self._await_quiet()
        previous, self._keys = self._keys, self._source.read()
        if self._survivor:
            self._survivor.remember(self._keys)
        warn_of_empty(self._keys, previous, self._reporter.warning)
        warn_of_floor(self._keys, previous, self._reporter.warning)
        return self._keys

    def _deliver(self, keys: Input) -> None:
        change = self._target.change_for(keys)
        with self._applying:
            if change is not None and not self._is_closed:
                change()

    def start(
        self, on_end: Callable[[BaseException | None], object], *, once: bool = False
    ) -> None:
        """Run one step in a new thread, or steps through any failure. ``on_end`` gets an error."""

        def run() -> None:
            try:
                (self._run_once if once else self._run)()
                on_end(None)
            except BaseException as error:  # noqa: BLE001 - the main thread raises it
                on_end(error)

        threading.Thread(target=run, daemon=True, name="reconciler").start()

    def close(self) -> None:
        """Wait for a change that is being applied, and apply no other."""
        self._is_closed = True
        self.wake()
        if self._rollout is not None:
            self._rollout.cancel()
        with self._applying:
            self._source.close()
            if self._rollout is not None:
                self._rollout.close()

    def _run(self) -> None:
        outage_delays = Delays(*OUTAGE_SECONDS)
        delivery_delays = Delays(MIN_RETRY_SECONDS, MAX_RETRY_SECONDS)
        while not self._is_closed:
            try:
                self._try_stale_start()
                self.step()
                self._reported = ""
                seconds = RECHECK_SECONDS
                outage_delays.reset()
                delivery_delays.reset()
            except StoppedError:
                return
            except ClientError as error:
                self._report(error)
                seconds = outage_delays.next()
            except DeliveryError as error:
                self._report(error)
                seconds = delivery_delays.next()
            self._pause(seconds)
            if self._changed.wait(DEBOUNCE_SECONDS):  # A rollout's records come in bursts too.
                delivery_delays.reset()
                self._await_quiet()
            self._woken.clear()

    def _on_change(self) -> None:
        self._changed.set()
        self.wake()

    def _pause(self, seconds: float) -> None:
        """Wait to be woken. A long backoff also ends when the template has been edited."""
        digest = self._digest() if seconds > RECHECK_SECONDS else None
        while not self._woken.wait(min(seconds, RECHECK_SECONDS)):
            seconds -= RECHECK_SECONDS
            if seconds <= 0 or self._digest() != digest:
                return

    def _digest(self) -> str | None:
        with contextlib.suppress(DeliveryError):
            return self._target.digest_for(self._keys) if self._keys else None
        return None

    def _await_quiet(self) -> None:
        deadline = clock() + MAX_DEBOUNCES * self._debounce_seconds
        self._changed.clear()
        while clock() < deadline and self._changed.wait(self._debounce_seconds):
            self._changed.clear()

    def _consequence(self) -> str:
        """Return what an error means for the program, if the error does not tell."""
        return ""

    def _report(self, error: ClientError | DeliveryError) -> None:
        consequence = self._consequence()
        if f"{error}{consequence}" != self._reported and not self._is_closed:
            self._reported = f"{error}{consequence}"
            self._reporter.error(error, consequence)
