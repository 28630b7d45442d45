"""Chooses the nodes that a fault is injected into."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    import random
    from collections.abc import Callable, Collection

    from tests.soak.hosts import Host, Hosts


class FaultContext[Victim](NamedTuple):
    """The context of one fault: all hosts, its victims, and a random generator.

    ``await_service`` returns once a write that started after the call has been acknowledged.
    """

    hosts: Hosts
    victims: Collection[Victim]
    rng: random.Random
    await_service: Callable[[], None]


type Target = FaultContext[Host]


def any_node(hosts: Hosts, rng: random.Random) -> list[Host]:
    """Choose a random node."""
    return [rng.choice(hosts.all)]


def leader(hosts: Hosts, rng: random.Random) -> list[Host]:
    """Choose the leader with the highest term, or a random node if there is none."""
    leaders = [
        (status["term"], host.node_id)
        for host in hosts.all
        if (status := host.status()) is not None and status["role"] == "leader"
    ]
    matching = [host for host in hosts.all if leaders and host.node_id == max(leaders)[1]]
    return matching or any_node(hosts, rng)


def all_nodes(hosts: Hosts, _: random.Random) -> list[Host]:
    """Choose all nodes."""
    return hosts.all
