"""Keeps a target in step with the keys, in a thread of its own."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING

from anchor.client import ClientError
from anchor.client.clock import clock
from anchor.client.core.backoff import OUTAGE_SECONDS, Delays
from anchor.delivery.source import Source
from anchor.delivery.target import DeliveryError, StoppedError

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.client import Client
    from anchor.delivery.rollout.host import Rollout
    from anchor.delivery.target import Target

QUIET_SECONDS, MAX_DELAY_SECONDS = 0.1, 2.0
"""A change is delivered once no other has followed for a moment, or else after the longer time."""

MIN_RETRY_SECONDS, MAX_RETRY_SECONDS = 1.0, 60.0
RECHECK_SECONDS = 10.0  # between comparisons, which repair a target that another program changed


class Reconciler:
    """Call ``start``, and later ``close``."""

    def __init__(
        self,
        client: Client,
        prefixes: Sequence[bytes],
        target: Target,
        report: Callable[[ClientError | DeliveryError], object],
        *,
        rollout: Rollout | None = None,
    ) -> None:
        """``report`` gets each error that does not repeat the last one, from any thread."""
        self._target = target
        self._on_error = report
        self._source = Source(client, prefixes, self.wake, self._report)
        self._woken = threading.Event()
        self._applying = threading.Lock()
        self._is_closed = False
        self._reported = ""
        self._rollout = rollout
        if rollout is not None:
            rollout.attach(target, self._applying, self.wake, self._await_quiet, self._report)

    def wake(self) -> None:
        """Compare the target with the keys again soon. Any thread may call this."""
        self._woken.set()

    def step(self) -> None:
        """Bring the target up to date. Raises DeliveryError or ClientError."""
        keys = self._source.read()
        if self._rollout is not None:
            self._rollout.step(keys)
            return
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
                (self.step if once else self._run)()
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
            if self._woken.wait(seconds):
                self._await_quiet()

    def _await_quiet(self) -> None:
        deadline = clock() + MAX_DELAY_SECONDS
        self._woken.clear()
        while clock() < deadline and self._woken.wait(QUIET_SECONDS):
            self._woken.clear()

    def _report(self, error: ClientError | DeliveryError) -> None:
        if str(error) != self._reported and not self._is_closed:
            self._reported = str(error)
            self._on_error(error)
