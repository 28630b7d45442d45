"""Chooses which faults to inject, and how often."""

from __future__ import annotations

import random
import threading
import time
from collections import Counter
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from tests.soak.faults.catalog import Fault

# Relative frequencies of the kinds of faults when no counts are requested.
DEFAULT_WEIGHTS = {
    "kill": 10, "power": 3, "pause": 4, "disk": 2, "member": 1,
    "partition": 6, "transfer": 1, "clock": 1,
    "holder-stop": 2, "holder-kill": 1, "holder-cut": 1,
    "witness-access": 12, "witness-restart": 1, "witness-change": 2,
}  # fmt: skip


class FaultSchedule:
    """Hands out faults to the lanes until the time is up or the ``wanted`` counts are reached."""

    def __init__(self, wanted: Mapping[str, int] | None, seconds: float, seed: str) -> None:
        self._remaining = None if wanted is None else Counter(wanted)
        self._deadline = time.monotonic() + seconds
        self._rng = random.Random(seed)
        self._stopped = threading.Event()

    def is_done(self) -> bool:
        """Return whether no more faults will be handed out."""
        nothing_left = self._remaining is not None and not self._remaining.total()
        return nothing_left or self._stopped.is_set() or time.monotonic() >= self._deadline

    def stop(self) -> None:
        """Hand out no more faults."""
        self._stopped.set()

    def draw_faults(self, lane: Sequence[Fault], seconds: float) -> Iterator[Fault]:
        """Yield a lane's faults for ``seconds``. Each kind of fault belongs to only one lane."""
        due = time.monotonic() + seconds
        kinds = sorted({fault.kind.name for fault in lane})
        while time.monotonic() < due and not self.is_done():
            weights = [
                (DEFAULT_WEIGHTS if self._remaining is None else self._remaining)[kind]
                for kind in kinds
            ]
            if not any(weights):
                return
            (kind,) = self._rng.choices(kinds, weights)
            if self._remaining is not None:
                self._remaining[kind] -= 1
            yield self._rng.choice([fault for fault in lane if fault.kind.name == kind])


def split_counts(wanted: Mapping[str, int] | None, parts: int) -> list[Mapping[str, int] | None]:
    """Divide the fault counts among clusters. None means unlimited for each."""
    if wanted is None:
        return [None] * parts
    return [
        {kind: count // parts + (part < count % parts) for kind, count in wanted.items()}
        for part in range(parts)
    ]
