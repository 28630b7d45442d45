"""Injects faults in concurrent lanes and records their times."""

from __future__ import annotations

import random
import threading
import time
from typing import TYPE_CHECKING

from tests.cluster.processes import eventually
from tests.soak.hosts import PATIENCE_SECONDS
from tests.soak.victims import Aim

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from tests.soak.faults import Fault
    from tests.soak.hosts import Hosts

IMPATIENCE = 0.3  # probability that the next fault does not wait for recovery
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
        self.struck: list[Fault] = []
        self.diary: list[tuple[float, str]] = []
        self.wrong: list[str] = []
        self._hosts = hosts
        self._faults = faults
        self._chance = random.Random(seed)
        self._served_since = served_since

    def run(self) -> None:
        """Inject all faults."""
        try:
            self._await_service()  # so that there is data to lose
            for fault in self._faults:
                self._strike(fault)
        except Exception as error:  # noqa: BLE001 - a crashed lane must fail the run
            self._note(f"{error!r}")
            self.wrong.append(f"{error!r}")

    def _strike(self, fault: Fault) -> None:
        victims = fault.whom(self._hosts, self._chance)
        seconds = fault.kind.seconds(self._chance)
        self._note(f"{fault.name} {names(victims)} for {seconds:.2f} s")
        with fault.strike(Aim(self._hosts, victims, self._chance, self._await_service)):
            time.sleep(seconds)
        self._note(f"{fault.name} {names(victims)} healed")
        self.struck.append(fault)
        if self._chance.random() > IMPATIENCE:
            self._await_service()
        time.sleep(self._chance.uniform(*BETWEEN_SECONDS))

    def _await_service(self) -> None:
        now = time.monotonic()
        eventually("clients are served", lambda: self._served_since(now), PATIENCE_SECONDS)

    def _note(self, what: str) -> None:
        self.diary.append((time.monotonic(), what))


def names(victims: Iterable[object]) -> str:
    """Format the victims for the timeline."""
    return f"({', '.join(map(str, victims))})"
