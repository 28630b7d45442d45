"""Estimates when revisions were created from when they were observed. Nodes store no times."""

from __future__ import annotations

from bisect import bisect_left
from dataclasses import dataclass

MAX_GAP_SECONDS = 10.0
"""A watched node reports its revision every 5 s. After a longer gap, ages are unknown."""

RESOLUTION_SECONDS = 1.0
"""Revisions observed within this time share one timestamp."""

MAX_OBSERVATIONS = 4000


@dataclass(slots=True)
class _Observation:
    """A revision, and the first and last time that it was seen to be the latest."""

    revision: int
    first_seen_at: float
    last_seen_at: float


class RevisionTimes:
    """Records when the cluster was at which revision."""

    def __init__(self) -> None:
        self._observations: list[_Observation] = []

    @property
    def has_revisions(self) -> bool:
        """Whether any revision has been observed, which shows that the cluster supports them."""
        return bool(self._observations)

    def record(self, revision: int, now: float) -> None:
        """Record the latest revision; 0 means unknown."""
        if revision == 0:
            return
        last = self._observations[-1] if self._observations else None
        if last is not None and revision < last.revision:
            if now > last.last_seen_at + MAX_GAP_SECONDS:
                self._observations.clear()  # probably another cluster at the same address
            return
        if last is None or (
            revision > last.revision and now >= last.first_seen_at + RESOLUTION_SECONDS
        ):
            self._observations.append(_Observation(revision, now, now))
            del self._observations[:-MAX_OBSERVATIONS]
        else:
            last.revision, last.last_seen_at = revision, now

    def age(self, revision: int, now: float) -> float | None:
        """Return a revision's age in seconds, or None if its creation was not observed."""
        observations = self._observations
        index = bisect_left(observations, revision, key=lambda observation: observation.revision)
        if (
            not 0 < index < len(observations)
            or observations[index].first_seen_at
            > observations[index - 1].last_seen_at + MAX_GAP_SECONDS
        ):
            return None
        return now - observations[index].first_seen_at
