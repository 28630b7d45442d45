"""The limits and the checks of the heavy profile. Each check returns its violations as text."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from datetime import datetime
from typing import NamedTuple

from anchor.system.cgroup_limits import memory_bytes
from tests.soak.heavy.client import Report
from tests.soak.heavy.pauses import Pause
from tests.soak.rounds import has_unexpected_traceback

# The manual adds the larger block cache of a machine with more than 24 GiB.
MEMORY_BUDGET_BYTES = (512 << 20) + max(0, min(memory_bytes() // 384, 1 << 30) - (64 << 20))
"""The peak RSS of all processes of one node together."""
MAX_STALL_SECONDS = 0.1
MAX_DESCHEDULED_SECONDS = 0.1
"""How much longer than its CPU time an iteration is assumed to last on a busy machine."""
MAX_EVENT_DELAY_SECONDS = 3.0
MAX_FAILOVER_DELAY_SECONDS = 9.0
"""The longest delay of an event during a fault, when the watcher may have to change nodes."""


class Impact(NamedTuple):
    """What the fault of a step explains. The default, for a step without one, explains nothing."""

    victims: frozenset[str] = frozenset()
    includes_leader: bool = False
    stops_victims: bool = False  # as opposed to slowing them down
    includes_all: bool = False

    @property
    def explains_election(self) -> bool:
        return self.includes_leader and self.stops_victims

    @property
    def is_outage(self) -> bool:
        return self.includes_all and self.stops_victims

    def explains_error(self, node: str) -> bool:
        """Return whether a request to this node may fail, or a watch on it may end."""
        return self.includes_leader or node in self.victims

    def explains_lost_lease(self, nodes: Iterable[str]) -> bool:
        """Return whether a client that knows only these nodes may lose its lease."""
        return self.stops_victims and self.victims.issuperset(nodes)

    @property
    def max_event_delay(self) -> float:
        if self.is_outage:
            return float("inf")
        return MAX_FAILOVER_DELAY_SECONDS if self.victims else MAX_EVENT_DELAY_SECONDS


class Memory(NamedTuple):
    """The peak RSS of a node in bytes. ``others`` are its supervisor and any other processes."""

    main: int = 0
    others: int = 0

    @property
    def total(self) -> int:
        return self.main + self.others

    def __str__(self) -> str:
        return f"{self.total >> 20} MiB ({self.main >> 20} main + {self.others >> 20} others)"


def check_elections(term_before: int, term_after: int, impact: Impact) -> list[str]:
    """The term rises only if the leader was stopped."""
    if term_after == term_before or impact.explains_election:
        return []
    return [f"election: the term rose from {term_before} to {term_after}, and no fault explains it"]


def check_requests(name: str, reports: Iterable[Report], impact: Impact) -> list[str]:
    """No request fails and no stream ends, unless the fault explains it."""
    errors = [
        f"{report.node}: {error}"
        for report in reports
        if not impact.explains_error(report.node)
        for error in (report.error, *(record.error for record in report.records))
        if error
    ]
    return [f"errors: {len(errors)} in {name}, the first on {errors[0]}"] if errors else []


def check_lease(
    name: str, nodes: Iterable[str], reports: Iterable[Report], impact: Impact, *, has_key: bool
) -> list[str]:
    """The client has not given its lease up, and the key of the lease still exists."""
    reasons = [report.error for report in reports if report.error]
    if not has_key:
        reasons.append("its key is gone")
    if not reasons or impact.explains_lost_lease(nodes):
        return []
    return [f"lease: {name} was lost: {'; '.join(reasons)}"]


def check_watcher(
    name: str,
    events: Sequence[Report],
    writes: Iterable[Report],
    impact: Impact,
    seconds_between: Callable[[float, float], float],
) -> list[str]:
    """The watcher received each acknowledged write once, in order, intact and in time.

    Each write changes one key, so no two events have the same revision.
    """
    violations = []
    revisions = [record.revision for event in events for record in event.records]
    if revisions != sorted(set(revisions)):
        violations.append(f"watch: {name} received events twice or out of order")
    arrivals = {record: event.time for event in events for record in event.records}
    acknowledged = {
        record: write.time for write in writes for record in write.records if not record.error
    }
    if missed := [record for record in acknowledged if record not in arrivals]:
        violations.append(f"watch: {name} missed {len(missed)} events, such as {missed[0]}")
    delays = [
        seconds_between(written, arrivals[record])
        for record, written in acknowledged.items()
        if arrivals.get(record, written) - written > impact.max_event_delay
    ]
    if max(delays, default=0.0) > impact.max_event_delay:
        violations.append(f"watch: {name} waited {max(delays):.1f} s for an event")
    return violations


def check_stall(node: str, cpu_seconds: float, log: str, pauses: Sequence[Pause] = ()) -> list[str]:
    """The longest iteration of the event loop stays under the limit. The log may name the code.

    A pause of the machine during that very iteration does not count as the node's CPU time.
    """
    if cpu_seconds - _paused_seconds(cpu_seconds, log, pauses) < MAX_STALL_SECONDS:
        return []
    code = "".join(re.findall(r'stalled for \d+ ms of CPU time(, in [^"\n]*)', log)[:1])
    return [f"stall: {node} ran for {cpu_seconds * 1000:.0f} ms of CPU time without polling{code}"]


def _paused_seconds(cpu_seconds: float, log: str, pauses: Sequence[Pause]) -> float:
    """Return the longest overlap of a pause with the logged stall of this length."""
    logged = re.search(rf'"time": "([^"]+)".*stalled for {int(cpu_seconds * 1000)} ms', log)
    if logged is None:
        return 0.0
    end = datetime.fromisoformat(logged[1]).timestamp()
    start = end - cpu_seconds - MAX_DESCHEDULED_SECONDS
    overlaps = (min(end, at) - max(start, at - seconds) for at, seconds in pauses)
    return max([0.0, *overlaps])


def check_log(node: str, log: str) -> list[str]:
    """The node has logged no unhandled exception."""
    return [f"log: {node} has logged a traceback"] if has_unexpected_traceback(log) else []


def check_memory(node: str, peak: Memory) -> list[str]:
    """The processes of the node stay within the budget together."""
    if peak.total <= MEMORY_BUDGET_BYTES:
        return []
    return [f"memory: {node} took {peak}, over the budget of {MEMORY_BUDGET_BYTES >> 20} MiB"]
