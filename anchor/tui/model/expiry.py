"""A key's expiry, counted down locally from the last response.

A client can renew the key's session without any visible change, so the expiry is read again after
half of the remaining time.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from anchor.conventions.units import format_short_duration

if TYPE_CHECKING:
    from collections.abc import Mapping


MIN_RECHECK_SECONDS = 1.0


class KeyExpiry(NamedTuple):
    """The cause of a key's expiry, as text, and the seconds left unless it is renewed."""

    cause: str
    seconds_left: float

    def after(self, seconds: float) -> KeyExpiry:
        """Return the expiry as it will be after this many seconds."""
        return self._replace(seconds_left=self.seconds_left - seconds)

    def __str__(self) -> str:
        return f"expires in {format_short_duration(self.seconds_left)}  {self.cause}"


def parse_expiry(document: Mapping[str, Any]) -> KeyExpiry | None:
    """Parse a key's expiry, or None if it has none. Raises KeyError, TypeError or ValueError."""
    if "ends" not in document:
        return None
    ends = document["ends"]
    cause = (
        f"session {ends['session']}"
        if "session" in ends
        else f"ttl {format_short_duration(ends['ttl_seconds'])}"
    )
    return KeyExpiry(cause, float(ends["seconds_left"]))


def recheck_delay(seconds_left: float) -> float:
    """Return the seconds until the expiry should be read again."""
    return max(MIN_RECHECK_SECONDS, seconds_left / 2)
