"""Faults of lock clients: pauses, kills, and isolation from all nodes."""

from __future__ import annotations

import signal
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

from tests.support.waiting import eventually

if TYPE_CHECKING:
    import random
    from collections.abc import Iterator

    from tests.soak.faults.victims import FaultContext
    from tests.soak.hosts import Hosts
    from tests.soak.workloads.lock_holders import Holder

WAIT_SECONDS = 10.0


def any_client(hosts: Hosts, rng: random.Random) -> list[Holder]:
    """Choose any lock client. Even a waiter can block others."""
    return [rng.choice(hosts.holders.all)]


def current_holder(hosts: Hosts, rng: random.Random) -> list[Holder]:
    """Choose a client that holds a lock, or any client if the cluster is granting none."""
    with suppress(AssertionError):
        holding = eventually("a lock is held", hosts.holders.current_holders, WAIT_SECONDS)
        return [rng.choice(holding)]
    return any_client(hosts, rng)


@contextmanager
def killed(target: FaultContext[Holder]) -> Iterator[None]:
    """Kill the clients, and restart them as new clients that hold no lock."""
    for holder in target.victims:
        holder.send(signal.SIGKILL)
        holder.kill()
    yield
    for holder in target.victims:
        holder.start()


@contextmanager
def paused(target: FaultContext[Holder]) -> Iterator[None]:
    """Suspend the clients. After resuming, they may believe that they still hold a lock."""
    for holder in target.victims:
        holder.send(signal.SIGSTOP)
    yield
    for holder in target.victims:
        holder.send(signal.SIGCONT)


@contextmanager
def isolated(target: FaultContext[Holder]) -> Iterator[None]:
    """Drop all traffic between the clients and the nodes."""
    pairs = [(holder.host, node.host) for holder in target.victims for node in target.hosts.all]
    with target.hosts.network.cut(
        [*pairs, *((destination, source) for source, destination in pairs)]
    ):
        yield
