"""The state that the workload, the fault and the bystanders of one step share."""

from __future__ import annotations

import threading
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import random

    from tests.soak.heavy.checks import Impact
    from tests.soak.heavy.client import HeavyClient
    from tests.soak.heavy.cluster import HeavyHosts
    from tests.soak.heavy.dataset import Dataset
    from tests.soak.hosts import Host
    from tests.support.stopwatch import Stopwatch


@dataclass
class StepContext:
    """``leader`` and ``revision`` are those at the start of the step."""

    hosts: HeavyHosts
    leader: Host
    revision: int
    impact: Impact
    client: HeavyClient
    dataset: Dataset
    stopwatch: Stopwatch
    rng: random.Random
    violations: list[str]
    fault_ended: threading.Event = field(default_factory=threading.Event)

    def any_node(self) -> Host:
        """Choose a node; the leader half of the time, since its stalls cause elections."""
        return self.rng.choice([self.leader, *self.hosts.all])
