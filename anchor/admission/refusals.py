"""Counts the requests that admission control has refused, and finds the heaviest client."""

from __future__ import annotations

import math
from collections import Counter
from typing import NamedTuple

REPORTED_SECONDS = 300.0  # after the last refusal
_EPISODE_GAP_SECONDS = 60.0
_MAX_CLIENTS = 1024


class Overload(NamedTuple):
    """The latest period with refusals. ``client`` got the most, namely ``client_refused``."""

    refused: int
    client: str
    client_refused: int
    seconds_ago: float  # of the last refusal

    def __str__(self) -> str:
        return (
            f"refused {self.refused:,} requests that it could not serve in time; the heaviest "
            f"client is {self.client}, with {self.client_refused:,} of them"
        )


class Refusals:
    """The refusals of one node. Times are on the monotonic clock."""

    def __init__(self) -> None:
        self.total = 0
        self._earlier = 0  # the total before the latest period
        self._by_client: Counter[str] = Counter()
        self._last_at = -math.inf

    def add(self, client: str, now: float) -> None:
        """Count one refusal."""
        if now - self._last_at > _EPISODE_GAP_SECONDS:
            self._earlier, self._by_client = self.total, Counter()
        elif len(self._by_client) >= _MAX_CLIENTS:
            self._by_client = Counter(dict(self._by_client.most_common(_MAX_CLIENTS // 2)))
        self._by_client[client] += 1
        self.total += 1
        self._last_at = now

    def recent(self, now: float) -> Overload | None:
        """Return the latest period with refusals, unless it ended long ago."""
        if now - self._last_at > REPORTED_SECONDS:
            return None
        [(client, count)] = self._by_client.most_common(1)
        return Overload(self.total - self._earlier, client, count, now - self._last_at)
