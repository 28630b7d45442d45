"""When revisions were made, as far as it was seen from here: the cluster keeps no times."""

from __future__ import annotations

from bisect import bisect_left
from dataclasses import dataclass

GAP_SECONDS = 10.0
"""A node that is followed says every 5 s how far it is. Without that nobody knows when it was."""

MOMENT_SECONDS = 1.0
"""What was made within so long was made at once."""

MOMENTS_MAX = 4000


@dataclass(slots=True)
class _Moment:
    """When a revision was the newest: from when it was first heard of until it last was."""

    revision: int
    began: float
    ended: float


class Ages:
    """Remembers when the cluster was at which revision."""

    def __init__(self) -> None:
        self._moments: list[_Moment] = []

    @property
    def are_known(self) -> bool:
        """Whether the cluster counts revisions, as far as it is known."""
        return bool(self._moments)

    def note(self, revision: int, now: float) -> None:
        """Take in which revision is the newest; 0: that is not known."""
        if revision == 0:
            return
        last = self._moments[-1] if self._moments else None
        if last is not None and revision < last.revision:
            if now > last.ended + GAP_SECONDS:
                self._moments.clear()  # it is another cluster, perhaps, in the same place
            return
        if last is None or (revision > last.revision and now >= last.began + MOMENT_SECONDS):
            self._moments.append(_Moment(revision, now, now))
            del self._moments[:-MOMENTS_MAX]
        else:
            last.revision, last.ended = revision, now

    def of(self, revision: int, now: float) -> float | None:
        """Say how many seconds ago a revision was made; None if nobody saw it."""
        moments = self._moments
        at = bisect_left(moments, revision, key=lambda moment: moment.revision)
        if not 0 < at < len(moments) or moments[at].began > moments[at - 1].ended + GAP_SECONDS:
            return None
        return now - moments[at].began
