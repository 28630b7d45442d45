"""Runs mutated inputs against one target until the time is up.

An input that produces a new outcome label becomes a seed. A failing input is shrunk while it keeps
failing in the same way, saved to a file, and reported once per failure signature.
"""

from __future__ import annotations

import hashlib
import random
import signal
import time
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from types import FrameType

from tests.fuzzing.mutators.mutator import Mutator
from tests.fuzzing.target import Finding, Target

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
    failure_directory: Path
    tried: int = 0
    labels: set[str] = field(default_factory=set)
    failures: dict[str, Path] = field(default_factory=dict)  # by failure signature

    def __str__(self) -> str:
        return f"{self.tried} inputs, {len(self.labels)} outcomes, {len(self.failures)} failures"

    def run(self, seconds: float, inputs: int = 0) -> None:
        """Run for ``seconds``, or until ``inputs`` have been tried if that is not 0."""
        mutator = Mutator(self.target)
        deadline = time.monotonic() + seconds
        for seed in self.target.seeds:
            self._try(seed)
        while time.monotonic() < deadline and (not inputs or self.tried < inputs):
            data = mutator.draw(self.rng)
            if self._try(data):
                mutator.add(data)

    def _try(self, data: bytes) -> bool:
        """Run one input and return whether it produced a new label."""
        self.tried += 1
        try:
            with time_limit():
                labels = self.target.fuzz(data)
        except Exception as error:  # noqa: BLE001 - any exception is a finding
            self._save_failure(data, error)
            return False
        fresh = labels - self.labels
        self.labels |= fresh
        return bool(fresh)

    def _save_failure(self, data: bytes, error: Exception) -> None:
        signature = failure_signature(error)
        if signature in self.failures:
            return
        data = self._shrink(data, signature)
        self.failure_directory.mkdir(parents=True, exist_ok=True)
        path = self.failure_directory / f"{self.name}-{hashlib.sha256(data).hexdigest()[:12]}"
        path.write_bytes(data)
        self.failures[signature] = path
        print("".join(traceback.format_exception(error)))
        print(
            f"*** {self.name}: {signature}\n"
            f"    python -m tests.fuzzing {self.name} --replay {path}\n"
        )

    def _shrink(self, data: bytes, signature: str) -> bytes:
        """Remove ever smaller chunks while the input still fails with this signature."""
        deadline = time.monotonic() + SHRINKING_SECONDS
        size = len(data) // 2
        while size and time.monotonic() < deadline:
            offset = 0
            while offset < len(data) and time.monotonic() < deadline:
                shorter = data[:offset] + data[offset + size :]
                if self._fails(shorter) == signature:
                    data = shorter
                else:
                    offset += size
            size //= 2
        return data

    def _fails(self, data: bytes) -> str | None:
        try:
            with time_limit():
                self.target.fuzz(data)
        except Exception as error:  # noqa: BLE001 - any exception is a finding
            return failure_signature(error)
        return None


def failure_signature(error: Exception) -> str:
    """Return a Finding's claim, or an exception's type and the line that raised it."""
    if isinstance(error, Finding):
        return f"Finding: {str(error).partition(';')[0]}"
    frames = traceback.extract_tb(error.__traceback__)
    product_frames = [frame for frame in frames if "/anchor/" in frame.filename] or frames
    return f"{type(error).__name__} in {product_frames[-1].name}, line {product_frames[-1].lineno}"


@contextmanager
def time_limit(seconds: float = HUNG_SECONDS) -> Iterator[None]:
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
