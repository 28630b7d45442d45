"""The steps of a round, by name."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from tests.soak.heavy import leaks, workloads
from tests.soak.heavy.context import StepContext
from tests.soak.heavy.faults import Fault, Victims, hung_disk, power_cuts, slow_disk


class Step(NamedTuple):
    """A workload, and the fault that happens while it runs.

    With ``open_files``, the nodes are restarted with that limit for the step.
    """

    workload: Callable[[StepContext], None]
    fault: Fault | None = None
    open_files: int | None = None


FILL = Step(workloads.fill)
STEPS = {
    "bursts": Step(workloads.bursts),
    "largest-values": Step(workloads.largest_values),
    "full-listings": Step(workloads.full_listings),
    "concurrent-listings": Step(workloads.concurrent_listings),
    "repeated-gets": Step(workloads.repeated_gets),
    "stalled-watchers": Step(workloads.stalled_watchers),
    "fan-out": Step(workloads.fan_out),
    "many-streams": Step(workloads.many_streams),
    "oversized-bodies": Step(leaks.oversized_bodies),
    "forgotten-leases": Step(leaks.forgotten_leases),
    "leases-with-keys": Step(leaks.leases_with_keys),
    "leaked-connections": Step(leaks.leaked_connections, open_files=leaks.OPEN_FILES),
    "abandoned-watches": Step(leaks.abandoned_watches),
    "overwritten-key": Step(leaks.overwritten_key),
    "hung-follower": Step(workloads.steady_writes, Fault(hung_disk, Victims.FOLLOWER)),
    "hung-leader": Step(workloads.steady_writes, Fault(hung_disk, Victims.LEADER)),
    "slow-follower": Step(workloads.steady_writes, Fault(slow_disk, Victims.FOLLOWER)),
    "slow-leader": Step(workloads.steady_writes, Fault(slow_disk, Victims.LEADER)),
    "power-cuts-follower": Step(workloads.continuous_writes, Fault(power_cuts, Victims.FOLLOWER)),
    "power-cuts-leader": Step(workloads.continuous_writes, Fault(power_cuts, Victims.LEADER)),
    "power-cuts-all": Step(workloads.continuous_writes, Fault(power_cuts, Victims.ALL)),
}
