"""Limits the CPU time of a short soak, whose workloads run at the full rate only around faults.

A fault exposes bugs through the requests that are in flight when it begins and when it is healed.
While it lasts, and while the round waits for locks and keys to expire, a low rate shows the same.
"""

from __future__ import annotations

import random
import time
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from tests.soak.checks import watcher_group
from tests.soak.faults.catalog import Fault
from tests.soak.faults.victims import FaultContext
from tests.soak.hosts import Hosts
from tests.soak.workloads.clients import PAUSE_SECONDS, Client
from tests.soak.workloads.services import Service
from tests.soak.workloads.watchers import RESTLESS

SLOW_PAUSE_SECONDS = 0.2
BURST_SECONDS = 0.3  # longer than a slow pause, so that every client takes part
MAX_SERVICE_PAUSE_SECONDS = 0.5


def slow_down(monkeypatch: pytest.MonkeyPatch, pause_seconds: float | property) -> None:
    """Slow all workloads. Clients pause this long between operations."""
    monkeypatch.setattr(Client, "pause_seconds", pause_seconds)
    monkeypatch.setattr(Service, "max_pause_seconds", MAX_SERVICE_PAUSE_SECONDS)
    monkeypatch.setattr(watcher_group, "RESTLESS", RESTLESS._replace(grows_chunks=True))


class Pace:
    """Slows all workloads until the test ends, except around the faults that it has wrapped."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self._bursts: set[object] = set()
        self._fast_until = 0.0
        slow_down(monkeypatch, property(lambda _: self._pause_seconds()))

    def with_bursts(self, fault: Fault, *, throughout: bool = False) -> Fault:
        """Return the fault with the full rate as it begins and ends, or for its whole duration."""
        burst = object()

        def choose_victims(hosts: Hosts, rng: random.Random) -> Collection[Any]:
            self._bursts.add(burst)
            time.sleep(BURST_SECONDS)  # before the choice, which a delay could make outdated
            return fault.choose_victims(hosts, rng)

        @contextmanager
        def inject(target: FaultContext[Any]) -> Iterator[None]:
            try:
                with fault.inject(target):
                    if not throughout:
                        self._bursts.discard(burst)
                    yield
            finally:
                self._fast_until = time.monotonic() + BURST_SECONDS
                self._bursts.discard(burst)

        return fault._replace(choose_victims=choose_victims, inject=inject)

    def _pause_seconds(self) -> float:
        is_fast = self._bursts or time.monotonic() < self._fast_until
        return PAUSE_SECONDS if is_fast else SLOW_PAUSE_SECONDS
