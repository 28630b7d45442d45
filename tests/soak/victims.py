"""Chooses the nodes that a fault is injected into."""

from __future__ import annotations

from typing import TYPE_CHECKING, Generic, NamedTuple, TypeAlias, TypeVar

if TYPE_CHECKING:
    import random
    from collections.abc import Callable, Collection

    from tests.soak.hosts import Host, Hosts


Victim = TypeVar("Victim")


class Aim(NamedTuple, Generic[Victim]):
    """The context of one fault: all hosts, its victims, and a random generator.

    ``await_service`` returns once a write that started after the call has been acknowledged.
    """

    hosts: Hosts
    victims: Collection[Victim]
    chance: random.Random
    await_service: Callable[[], None]


Target: TypeAlias = "Aim[Host]"


def one(hosts: Hosts, chance: random.Random) -> list[Host]:
    """Choose a random node."""
    return [chance.choice(hosts.all)]


def leader(hosts: Hosts, chance: random.Random) -> list[Host]:
    """Choose the leader with the highest term, or a random node if there is none."""
    leading = [
        (status["term"], host.node_id)
        for host in hosts.all
        if (status := host.status()) is not None and status["role"] == "leader"
    ]
    found = [host for host in hosts.all if leading and host.node_id == max(leading)[1]]
    return found or one(hosts, chance)


def with_fronts(hosts: Hosts, chance: random.Random) -> list[Host]:
    """Choose a random node that has frontends."""
    return [chance.choice([host for host in hosts.all if host.fronts])]


def everybody(hosts: Hosts, _: random.Random) -> list[Host]:
    """Choose all nodes."""
    return hosts.all
