"""Network faults between nodes. Clients can always reach every node."""

from __future__ import annotations

import threading
from contextlib import contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

    from tests.soak.faults.victims import Target
    from tests.soak.hosts import Host

FLAP_SECONDS = (0.02, 0.4)


def links(hosts: Collection[Host], others: Collection[Host]) -> list[tuple[str, str]]:
    """Return the links from each of ``hosts`` to each of ``others``."""
    return [(a.host, b.host) for a in hosts for b in others if a is not b]


@contextmanager
def outbound_cut(target: Target) -> Iterator[None]:
    """Drop all traffic from the victims."""
    with target.hosts.network.cut(links(target.victims, target.hosts.all)):
        yield


@contextmanager
def inbound_cut(target: Target) -> Iterator[None]:
    """Drop all traffic to the victims."""
    with target.hosts.network.cut(links(target.hosts.all, target.victims)):
        yield


@contextmanager
def isolated(target: Target) -> Iterator[None]:
    """Drop all traffic from and to the victims."""
    with outbound_cut(target), inbound_cut(target):
        yield


@contextmanager
def bridged(target: Target) -> Iterator[None]:
    """Split the other nodes into two halves that can reach only the victims."""
    others = [host for host in target.hosts.all if host not in target.victims]
    one_half, other_half = others[::2], others[1::2]
    with target.hosts.network.cut(links(one_half, other_half) + links(other_half, one_half)):
        yield


@contextmanager
def flapping(target: Target) -> Iterator[None]:
    """Isolate and reconnect the victims several times per second."""
    stopped = threading.Event()

    def flap() -> None:
        while not stopped.wait(target.rng.uniform(*FLAP_SECONDS)):
            with isolated(target):
                stopped.wait(target.rng.uniform(*FLAP_SECONDS))

    thread = threading.Thread(target=flap)
    thread.start()
    try:
        yield
    finally:
        stopped.set()
        thread.join()
