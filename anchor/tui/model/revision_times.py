"""Estimates when revisions were created from when they were observed. Nodes store no times."""

from __future__ import annotations

from bisect import bisect_left
from dataclasses import dataclass

GAP_SECONDS = 10.0
"""A watched node reports its revision every 5 s. After a longer gap, ages are unknown."""

MOMENT_SECONDS = 1.0
"""Revisions observed within this time share one timestamp."""

MOMENTS_MAX = 4000


@dataclass(slots=True)
class _Moment:
    """A revision, and the first and last time that it was seen to be the latest."""

    revision: int
    began: float
    ended: float


class Ages:
    """Records when the cluster was at which revision."""

    def __init__(self) -> None:
        self._moments: list[_Moment] = []

    @property
    def are_known(self) -> bool:
        """Whether any revision has been observed, which shows that the cluster supports them."""
        return bool(self._moments)

    def note(self, revision: int, now: float) -> None:
        """Record the latest revision; 0 means unknown."""
        if revision == 0:
            return
        last = self._moments[-1] if self._moments else None
        if last is not None and revision < last.revision:
            if now > last.ended + GAP_SECONDS:
                self._moments.clear()  # probably another cluster at the same address
            return
        if last is None or (revision > last.revision and now >= last.began + MOMENT_SECONDS):
            self._moments.append(_Moment(revision, now, now))
            del self._moments[:-MOMENTS_MAX]
        else:
            last.revision, last.ended = revision, now

    def of(self, revision: int, now: float) -> float | None:
        """Return a revision's age in seconds, or None if its creation was not observed."""
        moments = self._moments
        at = bisect_left(moments, revision, key=lambda moment: moment.revision)
        if not 0 < at < len(moments) or moments[at].began > moments[at - 1].ended + GAP_SECONDS:
            return None
        return now - moments[at].began
