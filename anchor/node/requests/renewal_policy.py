"""Decides how long a renewal may wait for a round of replication that it shares with others.

A round costs the members as much as dozens of renewals. An idle host renews with seconds to spare,
and has no use for a prompt response. A renewal does not wait in these cases:

- Its lease has little time left. The time for a failover is never touched, and a wait takes only a
  small share of the rest.
- Its client may be renewing leases one after another, so that the waits would add up. A *series* is
  a run of renewals on one connection that each follow a response closely. Only the first of a
  series waits, and only if the connection's previous series had no second one.
- Recent waits have gathered no second renewal.

The module reads no clock.
"""

from __future__ import annotations

from anchor.node.requests.group_commit import Backoff

MAX_WAIT_SECONDS = 0.25
WAIT_SHARE = 0.05  # of the time that the lease has left beyond a failover
FAILOVER_ELECTION_TIMEOUTS = 2
# etcd's client uses the members in turn, so this must cover a wait on each of six others.
SERIES_GAP_SECONDS = 6 * MAX_WAIT_SECONDS
MAX_CONNECTIONS = 50_000  # including closed ones; then the records start again


class RenewalPolicy:
    """One node's record of how its connections renew. All times are in seconds."""

    def __init__(self) -> None:
        self._responded_at: dict[int, float] = {}
        self._in_series: set[int] = set()
        self._backoff = Backoff()

    def is_periodic(self, connection_id: int, now: float) -> bool:
        """Record a renewal's arrival, and return whether it is outside any series."""
        responded_at = self._responded_at.get(connection_id)
        if responded_at is None:
            return False
        if now - responded_at < SERIES_GAP_SECONDS:
            self._in_series.add(connection_id)
            return False
        was_in_series = connection_id in self._in_series
        self._in_series.discard(connection_id)
        return not was_in_series

    def wait_seconds(self, seconds_left: float, election_timeout_seconds: float) -> float:
        """Return the longest wait for a periodic renewal whose lease has this much time left."""
        spare_seconds = seconds_left - FAILOVER_ELECTION_TIMEOUTS * election_timeout_seconds
        if spare_seconds <= 0 or self._backoff.skips_wait():
            return 0.0
        return min(MAX_WAIT_SECONDS, WAIT_SHARE * spare_seconds)

    def wait_ended(self, renewals: int) -> None:
        """Record how many renewals share the round that one of them has waited for."""
        self._backoff.wait_ended(was_useful=renewals > 1)

    def responded(self, connection_id: int, now: float) -> None:
        """Record the leader's response to a renewal."""
        if len(self._responded_at) >= MAX_CONNECTIONS:
            self._responded_at.clear()
            self._in_series.clear()
        self._responded_at[connection_id] = now
