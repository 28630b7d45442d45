"""Faults of the witness, and the lanes of a round with concurrent faults."""

from __future__ import annotations

import http.client
import json
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial

from tests.soak.faults.catalog import Fault, Kind, possible_lanes
from tests.soak.faults.victims import Target, all_nodes, any_node, leader
from tests.soak.hosts import HANG_TIMEOUT_SECONDS
from tests.soak.witness.pair import Pair
from tests.soak.witness.storages import Server
from tests.support.waiting import eventually

SLOW_MS = (20, 1500)  # per step of an access, which times out after 2 s
RETRY_SECONDS = 0.5

ACCESS = Kind("witness-access", 0.5, 8.0)
RESTART = Kind("witness-restart", 0.1, 2.0)
CHANGE = Kind("witness-change", 0.01, 0.5)


@contextmanager
def disturbed(behaviour: str, target: Target) -> Iterator[None]:
    """Give the victims' access to the witness a fault of ``shared_directory.c``."""
    with ExitStack() as stack:
        for host in target.victims:
            delay = f" {target.rng.randint(*SLOW_MS)}" if behaviour == "slow" else ""
            stack.enter_context(host.witness_fault(behaviour + delay))
        yield


@contextmanager
def server_killed(target: Target) -> Iterator[None]:
    """Kill the witness's server, then restart it."""
    target.hosts.storage.kill()
    yield
    target.hosts.storage.start()


@contextmanager
def replaced(target: Target) -> Iterator[None]:
    """Move the witness to a new location."""
    location = target.hosts.new_location()
    witness = _change(target, "PUT", "/witness", {"location": location})
    assert witness["location"] == location, f"the witness is not at {location}: {witness}"
    yield


@contextmanager
def reset(target: Target) -> Iterator[None]:
    """Give the witness a new record."""
    _change(target, "POST", "/witness/reset", {})
    yield


def _change(target: Target, method: str, path: str, body: dict[str, str]) -> dict[str, object]:
    """Repeat a request until the other lanes let it succeed. Return the new witness."""
    old_ids = {host.witness().get("id") for host in target.hosts.all}
    responses = []

    def attempt() -> bool:
        with suppress(OSError, http.client.HTTPException):
            host = target.rng.choice(target.hosts.all)
            status, _, response = host.request(method, path, json.dumps(body).encode())
            responses.append((status, response))
            return status == 200
        return False

    def new_witness() -> dict[str, object] | None:
        views = (host.witness() for host in target.hosts.all)
        return next((view for view in views if view.get("id") not in {None, *old_ids}), None)

    try:
        eventually(f"{method} {path}", attempt, HANG_TIMEOUT_SECONDS, RETRY_SECONDS)
    except AssertionError as error:
        raise AssertionError(f"{error}; the last responses were {responses[-3:]}") from None
    return eventually("a node reports the new witness", new_witness, HANG_TIMEOUT_SECONDS)


_BEHAVIOURS = {"fail": "fails", "hang": "hangs", "slow": "is slow", "lose": "loses responses"}
_SIDES = {"one": any_node, "the leader": leader, "both": all_nodes}
WITNESS = [
    *(
        Fault(ACCESS, f"witness {verb} for {side}", victims, partial(disturbed, behaviour))
        for behaviour, verb in _BEHAVIOURS.items()
        for side, victims in _SIDES.items()
    ),
    Fault(RESTART, "kill -9 of the witness server", all_nodes, server_killed),
    Fault(CHANGE, "replacement of the witness", all_nodes, replaced),
    Fault(CHANGE, "reset of the witness", all_nodes, reset),
]


def applies(fault: Fault, pair: Pair) -> bool:
    """Return whether the fault can be injected into this pair on this system."""
    if fault.kind.name == RESTART.name:
        return isinstance(pair.storage, Server)
    return fault.name != "bridge partition" and fault.kind.unavailable_reason() is None


def concurrent_lanes(pair: Pair) -> list[list[Fault]]:
    """Return the lanes of the witness, the hosts, the network and the lock holders."""
    lanes = [WITNESS, *possible_lanes()]
    return [[fault for fault in lane if applies(fault, pair)] for lane in lanes]
