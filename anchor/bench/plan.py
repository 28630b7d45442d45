"""The parameters of a load test, their limits, and the bound on what it may write."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

MAX_CLIENTS = 256
MIN_DURATION_SECONDS, MAX_DURATION_SECONDS = 0.1, 60
MAX_VALUE_BYTES = 1 << 20
MAX_IN_FLIGHT_BYTES = 16 << 20
DEFAULT_MAX_BYTES, HIGHEST_MAX_BYTES = 16 << 20, 1 << 30

PROGRESS_SECONDS = 0.2

# The keys are overwritten in turn. They are few enough to be deleted in one step with the session.
MAX_KEYS = 1000
MAX_LIVE_BYTES = 1 << 20

_CHANGE_BYTES = 140  # what the history needs for a change, besides the key and the value
# A write is stored in the log, the state and the history, and overwritten values count against the
# quota until RocksDB has compacted them.
_SPACE_DIVISOR = 8
_HISTORY_DIVISOR = 64
_MIN_WRITES = 1000


class Plan(NamedTuple):
    """What a load test does. It writes and reads only keys below ``prefix``.

    Each of its two phases lasts for ``duration_seconds``, but writing ends early at ``max_bytes``.
    ``limited_by`` names what has lowered that bound: ``quota``, ``disk`` or ``history``.
    """

    prefix: bytes
    clients: int = 16
    value_bytes: int = 100
    duration_seconds: float = 3
    consistency: str = "linearizable"
    max_bytes: int = DEFAULT_MAX_BYTES
    limited_by: str | None = None
    may_read: bool = True

    @property
    def write_bytes(self) -> int:
        """What one write counts against ``max_bytes``: about its size in the history."""
        return len(self.key(0)) + self.value_bytes + _CHANGE_BYTES

    @property
    def max_writes(self) -> int:
        return self.max_bytes // self.write_bytes

    @property
    def keys(self) -> int:
        """The number of distinct keys."""
        return max(1, min(MAX_KEYS, MAX_LIVE_BYTES // self.write_bytes, self.max_writes))

    def key(self, number: int) -> bytes:
        return b"%s%03d" % (self.prefix, number)

    def fields(self) -> dict[str, Any]:
        """Return the plan as JSON fields, except for the prefix, which needs an encoding."""
        fields = self._asdict()
        del fields["prefix"]
        return {**fields, "keys": self.keys, "max_writes": self.max_writes}

    def error(self) -> str | None:
        """Return why the parameters, each valid alone, do not fit together; None if they do."""
        if self.clients * self.value_bytes > MAX_IN_FLIGHT_BYTES:
            return (
                f"{self.clients} clients with values of {self.value_bytes} bytes would send more "
                f"than {MAX_IN_FLIGHT_BYTES >> 20} MiB at once; use at most "
                f"{MAX_IN_FLIGHT_BYTES // self.value_bytes} clients, or smaller values"
            )
        if not self.max_writes:
            return (
                f"a limit of {self.max_bytes} bytes allows no write, which counts as "
                f"{self.write_bytes} bytes; raise the limit"
            )
        return None


def unused_prefix(parent: bytes) -> bytes:
    """Return a random prefix below ``parent``, so that a test meets no key of anyone else."""
    return b"%sanchor-bench-%s/" % (parent, os.urandom(6).hex().encode())


def within_room(plan: Plan, rooms: Iterable[Mapping[str, Any]], *, spares_history: bool) -> Plan:
    """Lower ``max_bytes`` to what every member has room for. It may then allow no write.

    ``rooms`` are the members' reports; see :mod:`anchor.diagnostics.topics`.
    """
    limits = []
    for room in rooms:
        limits.append((_share(room["disk_bytes"], _SPACE_DIVISOR), "disk"))
        if room["quota_bytes"] is not None:
            limits.append((_share(room["quota_bytes"], _SPACE_DIVISOR), "quota"))
        if spares_history:
            history_bytes = room["history_bytes"] // _HISTORY_DIVISOR
            limits.append((max(history_bytes, plan.write_bytes), "history"))
        if spares_history and room["revisions"] is not None:
            limits.append((max(_MIN_WRITES, room["revisions"] // 2) * plan.write_bytes, "history"))
    max_bytes, limited_by = min(limits, default=(plan.max_bytes, ""))
    if max_bytes >= plan.max_bytes:
        return plan
    return plan._replace(max_bytes=max_bytes, limited_by=limited_by)


def _share(room_bytes: int, divisor: int) -> int:
    """Divide and round down to a power of two, since not every caller may see the exact figure."""
    return 1 << max(0, room_bytes // divisor).bit_length() >> 1
