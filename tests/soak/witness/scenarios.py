"""Failures that a pair must survive. Each starts with full redundancy and checks progress.

No other fault of a node, the network or the witness may run beside them.
"""

from __future__ import annotations

import http.client
import time
import uuid
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import TYPE_CHECKING

from tests.soak.faults.catalog import Fault, Kind
from tests.soak.faults.host import killed, paused, without_power
from tests.soak.faults.victims import all_nodes, any_node, leader
from tests.soak.hosts import HANG_TIMEOUT_SECONDS
from tests.soak.rounds import OTHERS
from tests.soak.witness import faults
from tests.support.cluster.loop_disk import unavailable_reason as no_disks
from tests.support.cluster.network import unavailable_reason as no_rules
from tests.support.waiting import eventually

if TYPE_CHECKING:
    import random
    from collections.abc import Callable, Collection, Iterator
    from contextlib import AbstractContextManager

    from tests.soak.faults.victims import Target
    from tests.soak.witness.pair import Pair, PairHost

    Injection = Callable[[Target], AbstractContextManager[None]]
    Choice = Callable[[Pair, random.Random], Collection[PairHost]]

MAX_DOUBLE_FAILURES = 3  # in a row

FAILOVER = Kind("failover", 0.05, 3.0)
POWER_FAILOVER = FAILOVER._replace(unavailable_reason=no_disks)
NETWORK_FAILOVER = FAILOVER._replace(unavailable_reason=no_rules)
STALE = Kind("stale", 0.5, 4.0)


def accepts_write(host: PairHost) -> bool:
    """Return whether a write through this node is acknowledged."""
    key = f"{OTHERS}probe/{uuid.uuid4().hex}"  # the watchers expect no key of an earlier round
    try:
        return host.request("PUT", f"/kv/{key}", b"probe")[0] in {200, 201}
    except OSError, http.client.HTTPException:
        return False


def follower(pair: Pair, rng: random.Random) -> list[PairHost]:
    """Choose the node that does not lead."""
    return [pair.other(*leader(pair, rng))]


@contextmanager
def cut_off(target: Target) -> Iterator[None]:
    """Cut the victim off from the other node and from the witness."""
    with faults.disturbed("hang", target), target.hosts.link_cut():
        yield


@contextmanager
def survived(name: str, failure: Injection, target: Target) -> Iterator[None]:
    """Inject the failure of one node. The other must accept writes and report that it is alone.

    A busy machine can stall a node just before the failure, so that the witness names the victim
    as the only holder. That is a double failure, which is counted, healed and injected again.
    """
    pair, (victim,) = target.hosts, target.victims
    survivor = pair.other(victim)

    def outcome() -> str | None:
        is_accepted, witness = accepts_write(survivor), survivor.witness()
        if is_accepted and witness["degraded"] and witness["holders"] == [survivor.node_id]:
            return "serves"
        return "waits" if witness.get("waiting_for") == [victim.node_id] else None

    for _ in range(MAX_DOUBLE_FAILURES):
        began = time.monotonic()
        with failure(target):
            if eventually(f"{survivor} serves alone", outcome, HANG_TIMEOUT_SECONDS) == "serves":
                pair.failover_seconds[name].append(time.monotonic() - began)
                target.await_service()
                yield
                return
        pair.double_failures += 1
        pair.cluster.wait_until_healthy(HANG_TIMEOUT_SECONDS)
    raise AssertionError(f"{survivor} waits for {victim}, although both reported full redundancy")


@contextmanager
def link_cut(target: Target) -> Iterator[None]:
    """Cut the link while both nodes reach the witness. Exactly one must accept writes."""
    pair, began = target.hosts, time.monotonic()

    def serving() -> PairHost | None:
        alone = (each for each in pair.all if each.witness().get("holders") == [each.node_id])
        return next(filter(accepts_write, alone), None)

    with pair.link_cut():
        winner = eventually("one node serves alone", serving, HANG_TIMEOUT_SECONDS)
        pair.failover_seconds["link cut"].append(time.monotonic() - began)
        yield
        assert not accepts_write(pair.other(winner)), "both nodes accept writes"
        target.await_service()


@contextmanager
def node_then_witness(target: Target) -> Iterator[None]:
    """Lose the witness after it has recorded the failure. The survivor must continue."""
    survivor = target.hosts.other(*target.victims)
    with survived("kill -9 of one", killed, target), survivor.witness_fault("fail"):
        yield
        target.await_service()


@contextmanager
def stale_node_alone(target: Target) -> Iterator[None]:
    """Kill one node and later the survivor, and restart the first. It must wait for the other."""
    (stale,) = target.victims
    survivor = target.hosts.other(stale)

    def is_waiting() -> bool:
        status = stale.status() or {}
        assert status.get("role") != "leader", f"{stale} leads without the survivor's writes"
        return status.get("witness", {}).get("waiting_for") == [survivor.node_id]

    with ExitStack() as survivor_down:
        with survived("kill -9 of one", killed, target):
            survivor_down.enter_context(killed(target._replace(victims=[survivor])))
        eventually(f"{stale} waits for {survivor}", is_waiting, HANG_TIMEOUT_SECONDS)
        yield
        assert not accepts_write(stale), f"{stale} accepts writes without the survivor's"
        eventually(f"{stale} still waits for {survivor}", is_waiting, HANG_TIMEOUT_SECONDS)


@contextmanager
def witness_outage(target: Target) -> Iterator[None]:
    """Make the witness unreachable until both nodes report it. Writes must continue."""
    with faults.disturbed(target.rng.choice(("fail", "hang")), target):
        eventually(
            "both nodes report the outage",
            lambda: all(each.witness().get("state") == "unreachable" for each in target.victims),
            HANG_TIMEOUT_SECONDS,
        )
        yield
        target.await_service()


def _scenario(kind: Kind, name: str, choose: Choice, inject: Injection) -> Fault:
    """Return a fault that waits for full redundancy. The next one, or the round, waits again."""

    def choose_victims(pair: Pair, rng: random.Random) -> Collection[PairHost]:
        pair.cluster.wait_until_healthy(HANG_TIMEOUT_SECONDS)
        return choose(pair, rng)

    return Fault(kind, f"{name}, alone", choose_victims, inject)


def _failovers(kind: Kind, failure: str, inject: Injection) -> Iterator[Fault]:
    for role, choose in (("leader", leader), ("follower", follower)):
        name = f"{failure} of the {role}"
        yield _scenario(kind, name, choose, partial(survived, name, inject))


SCENARIOS = [
    *_failovers(FAILOVER, "kill -9", killed),
    *_failovers(FAILOVER, "pause", paused),
    *_failovers(POWER_FAILOVER, "power cut", without_power),
    *_failovers(NETWORK_FAILOVER, "isolation", cut_off),
    _scenario(NETWORK_FAILOVER, "link cut", all_nodes, link_cut),
    _scenario(FAILOVER, "loss of a node, then of the witness", any_node, node_then_witness),
    _scenario(STALE, "return of the stale node", any_node, stale_node_alone),
    _scenario(faults.ACCESS, "witness outage", all_nodes, witness_outage),
    *(
        _scenario(fault.kind, fault.name, fault.choose_victims, fault.inject)
        for fault in faults.WITNESS
        if fault.kind is not faults.ACCESS
    ),
]
