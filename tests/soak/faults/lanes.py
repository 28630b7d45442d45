"""Injects faults in concurrent lanes and records their times."""

from __future__ import annotations

import random
import threading
import time
from collections.abc import Callable, Iterable

from tests.soak.faults.catalog import Fault
from tests.soak.faults.victims import FaultContext
from tests.soak.hosts import HANG_TIMEOUT_SECONDS, Hosts
from tests.support.waiting import eventually

OVERLAP_PROBABILITY = 0.3  # probability that the next fault does not wait for recovery
BETWEEN_SECONDS = (0.0, 0.5)


class Lane(threading.Thread):
    """A thread that injects faults one after another.

    ``served_since(time)`` tells whether a write that started after that time was acknowledged. It
    must become true soon after each fault, whatever the other lanes do.
    """

    def __init__(
        self,
        hosts: Hosts,
        faults: Iterable[Fault],
        seed: str,
        served_since: Callable[[float], bool],
    ) -> None:
        super().__init__(daemon=True)
        self.injected: list[Fault] = []
        self.timeline: list[tuple[float, str]] = []
        self.failures: list[str] = []
        self._hosts = hosts
        self._faults = faults
        self._rng = random.Random(seed)
        self._served_since = served_since

    def run(self) -> None:
        """Inject all faults."""
        try:
            self._await_service()  # so that there is data to lose
            for fault in self._faults:
                self._inject(fault)
        except Exception as error:  # noqa: BLE001 - a crashed lane must fail the run
            self._record(f"{error!r}")
            self.failures.append(f"{error!r}")

    def _inject(self, fault: Fault) -> None:
        victims = fault.choose_victims(self._hosts, self._rng)
        seconds = fault.kind.draw_seconds(self._rng)
        self._record(f"{fault.name} {names(victims)} for {seconds:.2f} s")
        with fault.inject(FaultContext(self._hosts, victims, self._rng, self._await_service)):
            time.sleep(seconds)
        self._record(f"{fault.name} {names(victims)} healed")
        self.injected.append(fault)
        if self._rng.random() > OVERLAP_PROBABILITY:
            self._await_service()
        time.sleep(self._rng.uniform(*BETWEEN_SECONDS))

    def _await_service(self) -> None:
        now = time.monotonic()
        eventually("clients are served", lambda: self._served_since(now), HANG_TIMEOUT_SECONDS)

    def _record(self, event: str) -> None:
        self.timeline.append((time.monotonic(), event))


def names(victims: Iterable[object]) -> str:
    """Format the victims for the timeline."""
    return f"({', '.join(map(str, victims))})"
