"""Runs mutated inputs against one target until the time is up.

An input that produces a new outcome label becomes a seed. A failing input is shrunk while it keeps
failing in the same way, saved to a file, and reported once per failure signature.
"""

from __future__ import annotations

import hashlib
import signal
import time
import traceback
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from tests.fuzzing.mutation import Mutator
from tests.fuzzing.target import Finding

if TYPE_CHECKING:
    import random
    from collections.abc import Iterator
    from pathlib import Path
    from types import FrameType

    from tests.fuzzing.target import Target

HUNG_SECONDS = 60
SHRINKING_SECONDS = 20.0


class Hung(Exception):  # noqa: N818 - named after the outcome
    """An input exceeded its time limit."""


@dataclass
class Campaign:
    """The state and results of one campaign."""

    name: str
    target: Target
    rng: random.Random
    found_in: Path
    tried: int = 0
    seen: set[str] = field(default_factory=set)
    failures: dict[str, Path] = field(default_factory=dict)  # by failure signature

    def __str__(self) -> str:
        return f"{self.tried} inputs, {len(self.seen)} outcomes, {len(self.failures)} failures"

    def run(self, seconds: float, inputs: int = 0) -> None:
        """Run for ``seconds``, or until ``inputs`` have been tried if that is not 0."""
        mutator = Mutator(self.target)
        until = time.monotonic() + seconds
        for seed in self.target.seeds:
            self._try(seed)
        while time.monotonic() < until and (not inputs or self.tried < inputs):
            given = mutator.draw(self.rng)
            if self._try(given):
                mutator.add(given)

    def _try(self, given: bytes) -> bool:
        """Run one input and return whether it produced a new label."""
        self.tried += 1
        try:
            with limited():
                words = self.target.fuzz(given)
        except Exception as error:  # noqa: BLE001 - any exception is a finding
            self._keep(given, error)
            return False
        fresh = words - self.seen
        self.seen |= fresh
        return bool(fresh)

    def _keep(self, given: bytes, error: Exception) -> None:
        way = way_of_failing(error)
        if way in self.failures:
            return
        given = self._smaller(given, way)
        self.found_in.mkdir(parents=True, exist_ok=True)
        path = self.found_in / f"{self.name}-{hashlib.sha256(given).hexdigest()[:12]}"
        path.write_bytes(given)
        self.failures[way] = path
        print("".join(traceback.format_exception(error)))
        print(f"*** {self.name}: {way}\n    python -m tests.fuzzing {self.name} --replay {path}\n")

    def _smaller(self, given: bytes, way: str) -> bytes:
        """Remove ever smaller chunks while the input still fails with this signature."""
        until = time.monotonic() + SHRINKING_SECONDS
        size = len(given) // 2
        while size and time.monotonic() < until:
            at = 0
            while at < len(given) and time.monotonic() < until:
                shorter = given[:at] + given[at + size :]
                if self._fails(shorter) == way:
                    given = shorter
                else:
                    at += size
            size //= 2
        return given

    def _fails(self, given: bytes) -> str | None:
        try:
            with limited():
                self.target.fuzz(given)
        except Exception as error:  # noqa: BLE001 - any exception is a finding
            return way_of_failing(error)
        return None


def way_of_failing(error: Exception) -> str:
    """Return a Finding's claim, or an exception's type and the line that raised it."""
    if isinstance(error, Finding):
        return f"Finding: {str(error).partition(';')[0]}"
    frames = traceback.extract_tb(error.__traceback__)
    ours = [frame for frame in frames if "/anchor/" in frame.filename] or frames
    return f"{type(error).__name__} in {ours[-1].name}, line {ours[-1].lineno}"


@contextmanager
def limited(seconds: float = HUNG_SECONDS) -> Iterator[None]:
    """Raise Hung in the block when the time is up. Works only in the main thread."""

    def interrupt(_number: int, _frame: FrameType | None) -> None:
        raise Hung(f"not done after {seconds} s")

    before = signal.signal(signal.SIGALRM, interrupt)
    signal.setitimer(signal.ITIMER_REAL, seconds)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)
