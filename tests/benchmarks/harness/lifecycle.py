"""Measurements other than request rates: idle CPU, failover, bulk load, memory and restart."""

from __future__ import annotations

import time
from statistics import median
from typing import TYPE_CHECKING

from tests.benchmarks.harness.measuring import resident_mebibytes
from tests.benchmarks.harness.wrk import cpu_seconds
from tests.cluster.processes import eventually

if TYPE_CHECKING:
    from tests.benchmarks.harness.stores import Store

MANY_KEYS = 1_000_000
IDLE_SECONDS = 10


def idle_percent(store: Store) -> float:
    """Return an idle node's CPU use, in percent of a core."""
    processes = store.node_processes()
    before = sum(map(cpu_seconds, processes))
    time.sleep(IDLE_SECONDS)
    used = sum(map(cpu_seconds, processes)) - before
    return 100 * used / IDLE_SECONDS / len(processes)


def failover_seconds(store: Store) -> float:
    """Return the time from killing the leader to the first successful write."""
    _, survivor, _ = store.urls()
    store.kill_leader()
    killed_at = time.monotonic()
    eventually("a write is done", lambda: store.write_once(survivor))
    elapsed = time.monotonic() - killed_at
    store.restart_stopped()
    return elapsed


def load_many(store: Store) -> dict[str, float]:
    """Load a million keys, and return the rate and a node's memory afterwards."""
    began = time.monotonic()
    store.load(0, MANY_KEYS)
    rate = MANY_KEYS / (time.monotonic() - began)
    memory = median(map(resident_mebibytes, store.node_processes()))
    return {"bulk load (keys/s)": rate, "memory with 1,000,000 keys (MiB)": memory}


def restart_seconds(store: Store) -> float:
    """Kill the leader, and return the time from restarting it until the cluster is healthy."""
    store.kill_leader()
    eventually("another node leads", lambda: len(store.urls()) == 2)
    began = time.monotonic()
    store.restart_stopped()
    return time.monotonic() - began
