"""How long clients wait when the leader is lost."""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from functools import partial

from anchor.client import Client, aio
from tests.benchmarks.comparison.client import prepared
from tests.benchmarks.comparison.clusters import Anchor, Cluster, Member, running
from tests.benchmarks.comparison.results import Row, Samples
from tests.benchmarks.comparison.runs import Plan, alternating
from tests.benchmarks.comparison.workloads import Workload

# A killed leader's connections close. An unplugged one falls silent. A frozen one is silent too,
# but its kernel still accepts connections.
FAULTS = {
    "killed": ("The leader's process is killed", Member.crash),
    "unplugged": ("Its host is unplugged", Member.disconnect),
    "frozen": ("Its process is frozen", Member.freeze),
    "leased": ("It is killed while lease reads are in use", Member.crash),
}
# Both stores treat the first election timeout after a member's start specially. The random part
# keeps the fault from always coming at the same time between two heartbeats.
WARM_UP_SECONDS = 1.1, 1.4
LEASE_READS, LEASE_READ_SECONDS = 5, 0.05


def failover(plan: Plan) -> Iterator[Row]:
    """Measure the longest gap in writes, which etcd's Go client sends through the followers."""
    with running(plan.stores) as clusters:
        for name, (title, fault) in FAULTS.items():
            samples: Samples = {cluster.name: [] for cluster in clusters}
            for cluster in alternating(clusters, plan.runs):
                term = cluster.term()
                has_lease = name == "leased" and isinstance(cluster.store, Anchor)
                gap = _longest_gap(cluster, fault, has_lease=has_lease)
                samples[cluster.name].append({"value": gap, "elections": cluster.term() - term})
            yield Row(name, title, 0, samples)


def _longest_gap(cluster: Cluster, fault: Callable[[Member], None], *, has_lease: bool) -> float:
    with (
        _restarting_leader(cluster) as (leader, followers),
        prepared(followers, Workload("failover", 1)) as load,
    ):
        time.sleep(random.uniform(*WARM_UP_SECONDS))
        if has_lease:
            with Client(leader.endpoint) as client:
                for _ in range(LEASE_READS):
                    client.get("key", consistency="lease")
                    time.sleep(LEASE_READ_SECONDS)
        fault(leader)
        load.run()
        return load.result()["p50_ms"] / 1000


@contextmanager
def _restarting_leader(cluster: Cluster) -> Iterator[tuple[Member, list[str]]]:
    """Yield the leader and the followers' endpoints, and restart that member afterwards."""
    leader, *followers = cluster.leader_first()
    yield leader, [member.endpoint for member in followers]
    leader.kill()
    leader.start()
    cluster.wait_until_ready()


def clients(plan: Plan) -> Iterator[Row]:
    """Measure calls of anchor's own clients that start just after the fault."""
    rows: dict[str, Samples] = {}
    with running([store for store in plan.stores if isinstance(store, Anchor)]) as clusters:
        for cluster in alternating(clusters, plan.runs):
            killed, unplugged = (_time_calls(cluster, f) for f in (Member.crash, Member.disconnect))
            for title in killed:
                run = {"killed": killed[title], "unplugged": unplugged[title]}
                rows.setdefault(title, {}).setdefault(cluster.name, []).append(run)
    for title, samples in rows.items():
        yield Row("client", title, 0, samples)


def _time_calls(cluster: Cluster, fault: Callable[[Member], None]) -> dict[str, float]:
    """Return the seconds from the fault to the end of each call. All calls run at once."""

    def time_of(call: Callable[[], object]) -> float:
        call()
        return time.monotonic() - began

    with _restarting_leader(cluster) as (leader, followers), ExitStack() as stack:
        orders = {
            "a follower": [*followers, leader.endpoint],
            "the leader": [leader.endpoint, *followers],
        }
        calls = {
            f"{name}, connected to {member}": stack.enter_context(prepare(endpoints))
            for member, endpoints in orders.items()
            for name, prepare in CALLS.items()
        }
        time.sleep(random.uniform(*WARM_UP_SECONDS))
        began = time.monotonic()
        fault(leader)
        with ThreadPoolExecutor(len(calls)) as pool:
            return dict(zip(calls, pool.map(time_of, calls.values()), strict=True))


@contextmanager
def _put(endpoints: Sequence[str]) -> Iterator[Callable[[], object]]:
    with Client(endpoints) as client:
        client.put("blocking", "before")
        yield partial(client.put, "blocking", "after")


@contextmanager
def _asyncio_put(endpoints: Sequence[str]) -> Iterator[Callable[[], object]]:
    with closing(asyncio.new_event_loop()) as loop:
        client = aio.Client(endpoints)
        loop.run_until_complete(client.put("asyncio", "before"))
        yield lambda: loop.run_until_complete(client.put("asyncio", "after"))
        loop.run_until_complete(client.close())


@contextmanager
def _hand_over(endpoints: Sequence[str]) -> Iterator[Callable[[], object]]:
    with Client(endpoints) as first, Client(endpoints) as second, ThreadPoolExecutor(1) as pool:
        holder, waiter = (client.lock(f"locks/{endpoints[0]}") for client in (first, second))
        with holder:
            acquired = pool.submit(waiter.acquire)
            yield lambda: (holder.release(), acquired.result())
        waiter.release()


@contextmanager
def _watched_put(endpoints: Sequence[str]) -> Iterator[Callable[[], object]]:
    key = f"watched/{endpoints[0]}"
    with Client(endpoints) as client, client.watch(key) as changes, ThreadPoolExecutor(1) as pool:
        yield lambda: (pool.submit(client.put, key, "after"), next(changes))


CALLS = {
    "Put": _put,
    "Put with asyncio": _asyncio_put,
    "Hand-over of a lock": _hand_over,
    "Event of a watch": _watched_put,
}
