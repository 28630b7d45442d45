"""A key's expiry, counted down locally from the last response.

A client can renew the key's session without any visible change, so the expiry is read again after
half of the remaining time.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from anchor.tui.widgets.text import span

if TYPE_CHECKING:
    from collections.abc import Mapping

AGAIN_SECONDS_MIN = 1.0


class Ending(NamedTuple):
    """The cause of a key's expiry, as text, and the seconds left unless it is renewed."""

    by: str
    seconds_left: float

    def after(self, seconds: float) -> Ending:
        """Return the expiry as it will be after this many seconds."""
        return self._replace(seconds_left=self.seconds_left - seconds)

    def __str__(self) -> str:
        return f"expires in {span(self.seconds_left)}  {self.by}"


def ending_in(told: Mapping[str, Any]) -> Ending | None:
    """Parse a key's expiry, or None if it has none. Raises KeyError, TypeError or ValueError."""
    if "ends" not in told:
        return None
    ends = told["ends"]
    by = f"session {ends['session']}" if "session" in ends else f"ttl {span(ends['ttl_seconds'])}"
    return Ending(by, float(ends["seconds_left"]))


def again_after(seconds_left: float) -> float:
    """Return the seconds until the expiry should be read again."""
    return max(AGAIN_SECONDS_MIN, seconds_left / 2)
