"""When keys end: what a node told of it, counted down from then on.

Nobody asks each second. But who keeps a key alive may do so unseen, by using its session, so what
was told is asked again when half of the time is over.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from anchor.tui.widgets.text import span

if TYPE_CHECKING:
    from collections.abc import Mapping

AGAIN_SECONDS_MIN = 1.0


class Ending(NamedTuple):
    """By what a key ends, in words, and in how many seconds if nobody does anything."""

    by: str
    seconds_left: float

    def after(self, seconds: float) -> Ending:
        """Say the same so much later."""
        return self._replace(seconds_left=self.seconds_left - seconds)

    def __str__(self) -> str:
        return f"ends in {span(self.seconds_left)}  {self.by}"


def ending_in(told: Mapping[str, Any]) -> Ending | None:
    """Read it from a document; None if the key stays. Raises KeyError, TypeError, ValueError."""
    if "ends" not in told:
        return None
    ends = told["ends"]
    by = f"session {ends['session']}" if "session" in ends else f"ttl {span(ends['ttl_seconds'])}"
    return Ending(by, float(ends["seconds_left"]))


def again_after(seconds_left: float) -> float:
    """Say in how many seconds to ask again whether a key ends then."""
    return max(AGAIN_SECONDS_MIN, seconds_left / 2)
