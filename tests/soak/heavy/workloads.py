"""What the heavy client does during a step. Each workload adds its violations to the context."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Mapping

from tests.soak.heavy.checks import Impact, check_requests
from tests.soak.heavy.client import APIS
from tests.soak.heavy.context import StepContext
from tests.soak.heavy.dataset import (
    LARGE,
    MAX_ETCD_VALUE_BYTES,
    MAX_VALUE_BYTES,
    MEDIUM,
    PREFIX,
    SMALL,
)
from tests.soak.heavy.watchers import Watchers
from tests.soak.hosts import Host

MEGABYTE = 1_000_000


def put(context: StepContext, api: str, node: Host, sizes: Mapping[str, int]) -> None:
    """Write values concurrently; over gRPC they share one connection."""
    job = context.client.start("put", api, [node], values=sizes)
    context.dataset.record(job.result().records)
    context.violations += check_requests(f"{len(sizes)} x {job.name}", job.reports, context.impact)


def read(context: StepContext, prefix: str, routes: Iterable[tuple[str, Host]]) -> None:
    """List a prefix over all routes at once, and verify the contents. No fault may be active."""
    for job in [context.client.start("list", api, [node], key=prefix) for api, node in routes]:
        result, name = job.result(), f"{job.name} of {prefix}"
        failures = check_requests(name, [result], Impact())
        context.violations += failures or context.dataset.check_listing(
            name, prefix, result.records
        )


def fill(context: StepContext) -> None:
    """Write every key of the data set."""
    for group, concurrency, apis in ((LARGE, 4, APIS), (MEDIUM, 16, APIS), (SMALL, 200, ["grpc"])):
        sizes = iter(context.dataset.sample(group, group.keys, context.rng).items())
        while batch := dict(itertools.islice(sizes, concurrency)):
            put(context, context.rng.choice(apis), context.any_node(), batch)


def bursts(context: StepContext) -> None:
    """Send many puts at once on the connection that also renews a lease and carries a watch."""
    node = context.any_node()
    for counts in ({MEDIUM: 100}, {LARGE: 16}, {LARGE: 4, MEDIUM: 200, SMALL: 600}):
        sizes: dict[str, int] = {}
        for group, count in counts.items():
            sizes |= context.dataset.sample(group, count, context.rng)
        put(context, "grpc", node, sizes)


def largest_values(context: StepContext) -> None:
    """Write values of the maximum size over every API."""
    for api in APIS:
        size = MAX_VALUE_BYTES if api == "http" else MAX_ETCD_VALUE_BYTES
        keys = context.dataset.sample(LARGE, 4, context.rng)
        put(context, api, context.any_node(), dict.fromkeys(keys, size))


def full_listings(context: StepContext) -> None:
    """List all data over each API in turn."""
    for api in APIS:
        read(context, PREFIX, [(api, context.any_node())])


def concurrent_listings(context: StepContext) -> None:
    """Send ten large listings to one node at once."""
    node = context.any_node()
    read(context, MEDIUM.prefix, [(context.rng.choice(APIS), node) for _ in range(10)])


def repeated_gets(context: StepContext) -> None:
    """Read one large value 128 times in one transaction."""
    (key,) = context.dataset.sample(LARGE, 1, context.rng)
    job = context.client.start("repeated-get", "grpc", [context.any_node()], key=key, count=128)
    result = job.result()
    context.violations += check_requests(job.name, [result], context.impact)
    context.violations += context.dataset.check_values(job.name, result.records)
    if not result.error and len(result.records) != 128:
        context.violations.append(f"data: {job.name} returned {len(result.records)} of 128 values")


def stalled_watchers(context: StepContext) -> None:
    """Write large values for 100 watchers per API that never read, and for one that does."""
    node, watchers = context.any_node(), Watchers(context, "stalled/")
    for api in APIS:
        watchers.add(api, node)
        job = context.client.start(
            "stall", api, [node], key=watchers.prefix, since=context.revision, count=100
        )
        context.violations += check_requests(job.name, [job.result()], context.impact)
    for _ in range(16):
        watchers.write("grpc", context.any_node(), MEGABYTE).result()
    context.violations += watchers.check()


def fan_out(context: StepContext) -> None:
    """Deliver a large value to 100 healthy gRPC watchers, and to some on the other APIs."""
    node, watchers = context.any_node(), Watchers(context, "fan-out/")
    for api, count in (("grpc", 100), ("json", 10), ("http", 10)):
        watchers.add(api, node, count)
    watchers.write("http", node, 1)
    watchers.await_events()  # all watches are established now
    watchers.write("http", node, MEGABYTE)
    context.violations += watchers.check()


def many_streams(context: StepContext) -> None:
    """Open 1,100 watch streams on one connection, and then write on the same connection."""
    node, watchers = context.any_node(), Watchers(context, "streams/")
    watchers.add("grpc", node, 1100)
    watchers.write("http", node, 1)
    watchers.await_events()
    watchers.write("grpc", node, 1)
    context.violations += watchers.check()


def steady_writes(context: StepContext, pause_seconds: float = 0.5) -> None:
    """Overwrite large and medium values until the fault has ended, then verify them.

    The writes avoid the victims of the fault, so that the load continues while those hang.
    """
    nodes = [host for host in context.hosts.all if host.node_id not in context.impact.victims]
    while not context.fault_ended.wait(pause_seconds):
        sizes = context.dataset.sample(LARGE, 2, context.rng)
        sizes |= context.dataset.sample(MEDIUM, 4, context.rng)
        put(
            context, context.rng.choice(APIS), context.rng.choice(nodes or context.hosts.all), sizes
        )
    context.hosts.settle()
    victims = [host for host in context.hosts.all if host not in nodes]
    read(context, PREFIX, [("grpc", context.rng.choice(victims))])


def continuous_writes(context: StepContext) -> None:
    """Write without a pause, so that a power cut finds unsynced log records."""
    steady_writes(context, pause_seconds=0.02)
