"""Limits on the sizes, durations and counts of client requests."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from anchor.settings import MAX_VALUE_BYTES, SLOW_THRESHOLD_MS, WATCH_PROGRESS_MS

if TYPE_CHECKING:
    from anchor.settings import Settings


@dataclass(frozen=True, slots=True)
class Limits:
    """Bounds on sizes and times. All times are in seconds."""

    max_key_bytes: int = 4096
    max_value_bytes: int = MAX_VALUE_BYTES
    # Generous, so that a body nested 100,000 deep gets an error about nesting rather than size.
    max_json_bytes: int = 1 << 20
    max_head_bytes: int = 64 << 10
    max_connections: int = 20_000
    # File descriptors beyond those, for the reserve and for overflow connections.
    spare_connections: int = 2_628
    # Per cluster. See anchor.fsm.apply.session_limit.
    max_sessions: int = 10_000
    # Totals for all large request bodies in progress, and for all large unread responses.
    max_bodies_bytes: int = 32 << 20
    max_responses_bytes: int = 64 << 20

    request_timeout: float = 5.0
    membership_timeout: float = 30.0
    watch_progress_interval: float = WATCH_PROGRESS_MS / 1000
    slow_threshold: float = SLOW_THRESHOLD_MS / 1000  # 0: no request is recorded as slow

    # Longer than load balancers keep an idle connection (usually 60 s, 600 s at Google). If the
    # node closed first, it could reset a request that is just being sent.
    idle_timeout: float = 620.0
    crowded_idle_timeout: float = 10.0  # applies above 75% of max_connections
    head_timeout: float = 10.0
    # A body gets this long, plus the time that its received bytes take at min_bytes_per_second.
    body_timeout: float = 10.0
    send_timeout: float = 30.0
    stall_timeout: float = 600.0  # for watch clients, which read at their own pace
    min_bytes_per_second: int = 16 << 10

    @property
    def max_overflow_connections(self) -> int:
        """The connections beyond the reserve that may show whether they are probes."""
        return max(1, min(128, self.spare_connections // 4))

    @property
    def max_reserve_connections(self) -> int:
        """The most that the limit on open files leaves for the reserve of connections."""
        return max(0, self.spare_connections - self.max_overflow_connections)

    @property
    def max_sockets(self) -> int:
        """The accepted sockets, including those that are not counted yet or are being closed."""
        return self.max_connections + self.spare_connections + self.max_overflow_connections

    @property
    def max_watches(self) -> int:
        """The limit on concurrent watches, which leaves connections for other requests."""
        return self.max_connections * 3 // 4

    @classmethod
    def from_settings(cls, settings: Settings) -> Limits:
        """Return the limits from a node's settings, with defaults for the rest."""
        return cls(
            max_key_bytes=settings.max_key_bytes,
            max_value_bytes=settings.max_value_bytes,
            max_sessions=settings.max_sessions,
            request_timeout=settings.request_timeout_ms / 1000,
            watch_progress_interval=settings.watch_progress_ms / 1000,
            slow_threshold=settings.slow_threshold_ms / 1000,
        )
