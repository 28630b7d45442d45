"""A fake for code that takes its clock as an argument."""

from dataclasses import dataclass


@dataclass
class Clock:
    """Returns ``now``, in seconds, which only the test advances."""

    now: float = 0.0

    def __call__(self) -> float:
        return self.now
