"""Repeatedly kills and restarts, or pauses and resumes, the current leader."""

from __future__ import annotations

import random
import threading
import time
from typing import TYPE_CHECKING, Self

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.support.cluster.processes import Cluster, NodeProcess

PAUSE_SECONDS = (0.0, 2.5)  # in addition to STATUS_SECONDS, the check that it is paused
MAX_DOWN_SECONDS = 1.0
POLL_SECONDS = 0.1
STATUS_SECONDS = 0.5


class LeaderFaults:
    """Injects a fault into the leader every ``interval_seconds`` while the context is active.

    Faults can overlap, so the cluster sometimes loses its quorum, unless ``one_at_a_time`` is set.
    """

    def __init__(
        self,
        cluster: Cluster,
        seed: int,
        interval_seconds: float = 2.0,
        *,
        one_at_a_time: bool = False,
    ) -> None:
        self._cluster = cluster
        self._rng = random.Random(seed)
        self._interval_seconds = interval_seconds
        self._one_at_a_time = one_at_a_time
        self._stop = threading.Event()
        self._down: dict[NodeProcess, threading.Thread] = {}
        self._thread = threading.Thread(target=self._run, daemon=True)
        self.log: list[tuple[float, str]] = []  # time and event
        self.kills = 0
        self.pauses = 0
        self.violations: list[str] = []

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        """Stop injecting faults and wait until all nodes have been restarted or resumed."""
        self._stop.set()
        self._thread.join(60)
        for thread in list(self._down.values()):
            thread.join(30)

    def _run(self) -> None:
        due = time.monotonic() + self._interval_seconds
        while not self._stop.wait(POLL_SECONDS):
            if time.monotonic() < due:
                continue
            if self._one_at_a_time and (self._down or not self._cluster.is_healthy()):
                continue
            leader = self._cluster.find_leader(self._down, STATUS_SECONDS)
            if leader is not None:
                due = time.monotonic() + self._interval_seconds
                self._inject(leader)

    def _inject(self, node: NodeProcess) -> None:
        if self._rng.random() < 0.5:
            self.kills += 1
            self._record(f"kill {node.node_id}")
            node.kill()
            self._recover_later(node, self._rng.uniform(0, MAX_DOWN_SECONDS), node.start)
        else:
            self.pauses += 1
            self._record(f"pause {node.node_id}")
            node.pause()
            if node.status(STATUS_SECONDS) is not None:
                self.violations.append(f"{node.node_id} responded while paused")
            self._recover_later(node, self._rng.uniform(*PAUSE_SECONDS), node.resume)

    def _recover_later(self, node: NodeProcess, delay: float, recover: Callable[[], None]) -> None:
        def recover_later() -> None:
            time.sleep(delay)
            self._record(f"{node.node_id} is back")
            recover()
            del self._down[node]

        thread = threading.Thread(target=recover_later, daemon=True)
        self._down[node] = thread
        thread.start()

    def _record(self, event: str) -> None:
        self.log.append((time.monotonic(), event))
