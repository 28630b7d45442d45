"""What the heavy client does during a step. Each workload adds its violations to the context."""

from __future__ import annotations

import itertools
from typing import TYPE_CHECKING

from tests.soak.heavy.checks import Impact, check_requests
from tests.soak.heavy.client import APIS
from tests.soak.heavy.dataset import (
    LARGE,
    MAX_ETCD_VALUE_BYTES,
    MAX_VALUE_BYTES,
    MEDIUM,
    PREFIX,
    SMALL,
)
from tests.soak.heavy.watchers import Watchers

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from tests.soak.heavy.scene import Scene
    from tests.soak.hosts import Host

MEGABYTE = 1_000_000


def put(scene: Scene, api: str, node: Host, sizes: Mapping[str, int]) -> None:
    """Write values concurrently; over gRPC they share one connection."""
    job = scene.client.start("put", api, [node], values=sizes)
    scene.dataset.record(job.result().records)
    scene.violations += check_requests(f"{len(sizes)} x {job.name}", job.reports, scene.impact)


def read(scene: Scene, prefix: str, routes: Iterable[tuple[str, Host]]) -> None:
    """List a prefix over all routes at once, and verify the contents. No fault may be active."""
    for job in [scene.client.start("list", api, [node], key=prefix) for api, node in routes]:
        result, name = job.result(), f"{job.name} of {prefix}"
        failures = check_requests(name, [result], Impact())
        scene.violations += failures or scene.dataset.check_listing(name, prefix, result.records)


def fill(scene: Scene) -> None:
    """Write every key of the data set."""
    for group, concurrency, apis in ((LARGE, 4, APIS), (MEDIUM, 16, APIS), (SMALL, 200, ["grpc"])):
        sizes = iter(scene.dataset.sample(group, group.keys, scene.chance).items())
        while batch := dict(itertools.islice(sizes, concurrency)):
            put(scene, scene.chance.choice(apis), scene.any_node(), batch)


def bursts(scene: Scene) -> None:
    """Send many puts at once on the connection that also renews a lease and carries a watch."""
    node = scene.any_node()
    for counts in ({MEDIUM: 100}, {LARGE: 16}, {LARGE: 4, MEDIUM: 200, SMALL: 600}):
        sizes: dict[str, int] = {}
        for group, count in counts.items():
            sizes |= scene.dataset.sample(group, count, scene.chance)
        put(scene, "grpc", node, sizes)


def largest_values(scene: Scene) -> None:
    """Write values of the maximum size over every API."""
    for api in APIS:
        size = MAX_VALUE_BYTES if api == "http" else MAX_ETCD_VALUE_BYTES
        keys = scene.dataset.sample(LARGE, 4, scene.chance)
        put(scene, api, scene.any_node(), dict.fromkeys(keys, size))


def full_listings(scene: Scene) -> None:
    """List all data over each API in turn."""
    for api in APIS:
        read(scene, PREFIX, [(api, scene.any_node())])


def concurrent_listings(scene: Scene) -> None:
    """Send ten large listings to one node at once."""
    node = scene.any_node()
    read(scene, MEDIUM.prefix, [(scene.chance.choice(APIS), node) for _ in range(10)])


def repeated_gets(scene: Scene) -> None:
    """Read one large value 128 times in one transaction."""
    (key,) = scene.dataset.sample(LARGE, 1, scene.chance)
    job = scene.client.start("repeated-get", "grpc", [scene.any_node()], key=key, count=128)
    result = job.result()
    scene.violations += check_requests(job.name, [result], scene.impact)
    scene.violations += scene.dataset.check_values(job.name, result.records)
    if not result.error and len(result.records) != 128:
        scene.violations.append(f"data: {job.name} returned {len(result.records)} of 128 values")


def stalled_watchers(scene: Scene) -> None:
    """Write large values for 100 watchers per API that never read, and for one that does."""
    node, watchers = scene.any_node(), Watchers(scene, "stalled/")
    for api in APIS:
        watchers.add(api, node)
        job = scene.client.start(
            "stall", api, [node], key=watchers.prefix, since=scene.revision, count=100
        )
        scene.violations += check_requests(job.name, [job.result()], scene.impact)
    for _ in range(16):
        watchers.write("grpc", scene.any_node(), MEGABYTE).result()
    scene.violations += watchers.check()


def fan_out(scene: Scene) -> None:
    """Deliver a large value to 100 healthy gRPC watchers, and to some on the other APIs."""
    node, watchers = scene.any_node(), Watchers(scene, "fan-out/")
    for api, count in (("grpc", 100), ("json", 10), ("http", 10)):
        watchers.add(api, node, count)
    watchers.write("http", node, 1)
    watchers.await_events()  # all watches are established now
    watchers.write("http", node, MEGABYTE)
    scene.violations += watchers.check()


def many_streams(scene: Scene) -> None:
    """Open 1,100 watch streams on one connection, and then write on the same connection."""
    node, watchers = scene.any_node(), Watchers(scene, "streams/")
    watchers.add("grpc", node, 1100)
    watchers.write("http", node, 1)
    watchers.await_events()
    watchers.write("grpc", node, 1)
    scene.violations += watchers.check()


def steady_writes(scene: Scene, pause_seconds: float = 0.5) -> None:
    """Overwrite large and medium values until the fault has ended, then verify them.

    The writes avoid the victims of the fault, so that the load continues while those hang.
    """
    nodes = [host for host in scene.hosts.all if host.node_id not in scene.impact.victims]
    while not scene.fault_ended.wait(pause_seconds):
        sizes = scene.dataset.sample(LARGE, 2, scene.chance)
        sizes |= scene.dataset.sample(MEDIUM, 4, scene.chance)
        put(scene, scene.chance.choice(APIS), scene.chance.choice(nodes or scene.hosts.all), sizes)
    scene.hosts.settle()
    victims = [host for host in scene.hosts.all if host not in nodes]
    read(scene, PREFIX, [("grpc", scene.chance.choice(victims))])


def continuous_writes(scene: Scene) -> None:
    """Write without a pause, so that a power cut finds unsynced log records."""
    steady_writes(scene, pause_seconds=0.02)
