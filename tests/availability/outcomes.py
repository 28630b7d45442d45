"""What was observed during a fault, and how that compares with the targets."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import groupby, pairwise
from typing import Any, NamedTuple

CALL_SECONDS, STREAM_SECONDS, READINESS_SECONDS = 3, 5, 3
FALSELY_READY, FALSELY_UNREADY = "ready-but-failing", "unready-but-serving"
TARGETS = {
    "put": CALL_SECONDS,
    **dict.fromkeys(("watch", "config", "lock", "sync"), STREAM_SECONDS),
    **dict.fromkeys((FALSELY_READY, FALSELY_UNREADY), READINESS_SECONDS),
}


class Outcome(NamedTuple):
    """The result of one case with one store."""

    seconds: dict[str, float]  # each name starts with a key of TARGETS and a slash
    errors: list[str]  # the failures that have no duration
    context: str = ""  # where to look in the logs

    def worst(self) -> dict[str, float]:
        """Return the longest time of each kind."""
        return {
            _kind(name): self.seconds[name] for name in sorted(self.seconds, key=self.seconds.get)
        }

    def failures(self, slack: float = 1) -> list[str]:
        """Describe the errors, and each time that exceeds ``slack`` times its target."""
        return self.errors + [
            f"{name}: {seconds:.1f} s"
            for name, seconds in self.seconds.items()
            if seconds > slack * TARGETS[_kind(name)]
        ]


def _kind(name: str) -> str:
    return name.partition("/")[0]


def longest_gap(successes: Iterable[float], began: float, ended: float) -> float:
    """Return the longest time without a success while the fault lasted."""
    times = [began, *(each for each in successes if began < each < ended), ended]
    return max(later - earlier for earlier, later in pairwise(times))


def longest_run(samples: Iterable[tuple[float, bool]]) -> float:
    """Return the longest time from the first to the last of consecutive true samples."""
    runs = (list(run) for is_true, run in groupby(samples, lambda each: each[1]) if is_true)
    return max((run[-1][0] - run[0][0] for run in runs), default=0)


def names_a_path(findings: Iterable[dict[str, Any]], paths: Sequence[Sequence[str]]) -> bool:
    """Return whether the message of one of these findings names all ends of one of the paths."""
    return any(all(end in each["message"] for end in path) for each in findings for path in paths)
