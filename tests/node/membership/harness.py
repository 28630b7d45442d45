"""Runs a node's membership service on simulated replicas."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from types import SimpleNamespace

import gevent

from anchor.conventions.protocols import NEWEST_PROTOCOL
from anchor.node.dependencies import JoinOptions
from anchor.node.events import Events
from anchor.node.membership.membership import Membership
from anchor.raft import Member
from anchor.transport import (
    AdminRequest,
    AdminResponse,
    Identification,
    InviteResponse,
    JoinRequest,
    JoinResponse,
    TransportError,
    Unreachable,
)
from tests.support.node.replicas import IDS, World

NEW = Identification("n4", 44, "", "host:4", "host:14", "", newest_protocol=NEWEST_PROTOCOL)


class FakeTransport:
    """Finds a new node at port 4 of any host. All members are connected unless cut off."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.members: list[str] = []
        self.round_trips: dict[str, float] = {}

    def set_members(self, members: Iterable[Member]) -> None:
        self.members = sorted(member.id for member in members)

    def set_barred(self, is_barred: Callable[[str], bool]) -> None:
        self.is_barred = is_barred

    def connected(self, member_id: str) -> bool:
        return member_id not in self._world.cut

    def rtt_bound_seconds(self, member_id: str) -> float:
        return self.round_trips.get(member_id, 0.0)

    def seconds_since_contact(self, member_id: str) -> float | None:
        return None if member_id in self._world.cut else 0.0

    def identify(self, address: str, timeout_seconds: float) -> Identification:
        assert timeout_seconds > 0
        gevent.sleep(0)  # other greenlets run during a real call
        member_id = address.partition(":")[0]
        if member_id in IDS and member_id not in self._world.cut:
            return Identification(member_id, 0, "c", address, "", "")
        if not address.endswith(":4"):
            raise Unreachable(f"{address}: connection refused")
        return NEW

    def invite(self, _address: str, _node: Identification, _seconds: float) -> InviteResponse:
        return InviteResponse(accepted=True)

    def join(self, address: str, request: JoinRequest, timeout_seconds: float) -> JoinResponse:
        """Fail, because these tests forward nothing."""
        raise TransportError(f"{address}: no answer to {request.member_id} in {timeout_seconds}")

    def admin_request(
        self, address: str, request: AdminRequest, timeout_seconds: float
    ) -> AdminResponse:
        """Fail, because these tests forward nothing."""
        raise TransportError(f"{address}: no answer to {request.operation} in {timeout_seconds}")


def membership_of(world: World, member_id: str) -> Membership:
    """Return the ``Membership`` of one replica, with minimal fakes around it."""
    replica = world.replicas[member_id]
    deps = SimpleNamespace(
        raft=replica.raft,
        machine=replica.machine,
        transport=FakeTransport(world),
        directory=SimpleNamespace(identity=SimpleNamespace(cluster_id="c", restored=False)),
        peers=(),
        local_member=Member(member_id),
        join_options=JoinOptions(),
        election_timeout_seconds=1.0,
        events=Events(),
        remove_dead_after_seconds=0.0,
        max_protocol=NEWEST_PROTOCOL,
    )
    loop = SimpleNamespace(wake=lambda: None, die=print)
    return Membership(loop, deps)  # type: ignore[arg-type]  # see above


def join_request(address: str = NEW.address, incarnation: int = 0) -> JoinRequest:
    """Return a join request for n4."""
    return JoinRequest("n4", address, "", incarnation, forwarded=True)


def run_during(world: World, call: object) -> object:
    """Call a blocking function while the cluster keeps running; return its result."""
    assert callable(call)
    greenlet = gevent.spawn(call)
    deadline = time.monotonic() + 10
    while not greenlet.ready() and time.monotonic() < deadline:
        world.run()
        gevent.sleep(0.001)
    if greenlet.exception is not None:
        raise greenlet.exception
    return greenlet.value


def soon() -> float:
    """Return a deadline five seconds from now."""
    return time.monotonic() + 5
