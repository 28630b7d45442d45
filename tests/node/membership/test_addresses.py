"""Address changes: who announces them, and how they reach the configuration."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import gevent
import pytest

from anchor.conventions.protocols import NEWEST_PROTOCOL
from anchor.node.dependencies import JoinOptions
from anchor.node.events import Events
from anchor.node.membership import addresses
from anchor.node.membership.addresses import AddressOverrides
from anchor.node.membership.membership import Membership
from anchor.raft import Configuration, Member
from anchor.replica.errors import MembershipError
from anchor.transport import (
    AdminRequest,
    AdminResponse,
    Identification,
    JoinRequest,
    Unreachable,
    requests,
)
from tests.support.node.replicas import IDS, World

INCARNATIONS = {"n1": 11, "n2": 22, "n3": 33}


class Cluster:
    """Three members, each at its configured address or at another one."""

    def __init__(self) -> None:
        self.world = World()
        leader = self.world.elect("n1").raft
        members = {
            i: Member(i, f"{i}:1", f"{i}:80", incarnation)
            for i, incarnation in INCARNATIONS.items()
        }
        leader.propose_configuration(replace(leader.configuration, members=members))
        self.world.run()
        self.at: dict[str, Membership] = {}  # the member that really responds at each address
        self.copies: dict[str, Identification] = {}
        self.old_versions: set[str] = set()
        self.fatal_errors: list[str] = []

    def start(self, member_id: str, address: str, *peers: str, http: str = "") -> Membership:
        """Start a member at this address."""
        local = Member(member_id, address, http or f"{member_id}:80", INCARNATIONS[member_id])
        replica = self.world.replicas[member_id]
        identity = SimpleNamespace(
            cluster_id="c", succeeds="", incarnation=local.incarnation, restored=False
        )
        deps: Any = SimpleNamespace(
            raft=replica.raft,
            machine=replica.machine,
            transport=FakeTransport(self),
            directory=SimpleNamespace(identity=identity),
            peers=peers,
            local_member=local,
            join_options=JoinOptions(),
            election_timeout_seconds=0.05,
            max_protocol=NEWEST_PROTOCOL,
            events=Events(),
            remove_dead_after_seconds=0.0,
        )
        loop: Any = SimpleNamespace(wake=lambda: None, die=self.fatal_errors.append)
        membership = self.at[address] = Membership(loop, deps)
        membership.configuration_changed(replica.raft.configuration)
        return membership

    def run_until(self, condition: Callable[[], object], *, ticks: int = 1) -> None:
        """Run the cluster until the condition holds. With ``ticks=0`` no election happens."""
        with gevent.Timeout(20):
            while not condition():
                self.world.run()
                self.world.tick(ticks)
                gevent.sleep(0.001)

    @property
    def configuration(self) -> Configuration:
        """The leader's committed configuration."""
        return self.world.leader().raft.committed_configuration

    def addresses(self) -> list[str]:
        """Return the members' addresses in that configuration."""
        return [self.configuration.members[i].address for i in IDS]


class FakeTransport:
    """One member's transport."""

    claim = None

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.dialled: dict[str, str] = {}

    def set_barred(self, _is_barred: object) -> None:
        pass

    def set_members(self, members: Iterable[Member]) -> None:
        """Record the address at which each member is dialed."""
        self.dialled = {member.id: member.address for member in members}

    def connected(self, _member_id: str) -> bool:
        return True

    def identify(self, address: str, timeout_seconds: float) -> Identification:
        assert timeout_seconds > 0
        gevent.sleep(0)
        if address in self._cluster.copies:
            return self._cluster.copies[address]
        if address not in self._cluster.at:
            raise Unreachable(f"{address}: connection refused")
        member = self._cluster.at[address].local
        return Identification(
            member.id, member.incarnation, "c", member.address, member.http_address, "",
            newest_protocol=NEWEST_PROTOCOL,
        )  # fmt: skip

    def admin_request(
        self, address: str, request: AdminRequest, timeout_seconds: float
    ) -> AdminResponse:
        gevent.sleep(0)
        if address not in self._cluster.at:
            raise Unreachable(f"{address}: connection refused")
        if address in self._cluster.old_versions:
            return AdminResponse("bad_request", "unknown operation: 'Move'")
        return self._cluster.at[address].on_admin_request(request, timeout_seconds)


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Cluster:
    """A cluster with short announcement intervals."""
    monkeypatch.setattr(addresses, "PAUSE_SECONDS", (0.002, 0.01))
    monkeypatch.setattr(addresses, "WARN_AFTER_SECONDS", 0.01)
    monkeypatch.setattr(addresses, "resolve_peer", lambda peer: [[peer]])
    return Cluster()


def run(*members: Membership) -> list[gevent.Greenlet[..., None]]:
    """Start the members' address announcements."""
    return [gevent.spawn(member.addresses.run) for member in members]


def test_moved_member_has_both_its_addresses_committed(cluster: Cluster) -> None:
    moved = cluster.start("n2", "n2:9", http="n2:99")
    others = [cluster.start(i, f"{i}:1") for i in ("n1", "n3")]
    (running,) = run(moved)
    cluster.run_until(running.ready)
    assert cluster.addresses() == ["n1:1", "n2:9", "n3:1"]
    assert cluster.configuration.members["n2"].http_address == "n2:99"
    assert moved.addresses._raft.is_reachable
    dialled: Any = others[1]._transport
    assert dialled.dialled["n2"] == "n2:9"


def test_all_members_including_the_leader_can_move(cluster: Cluster) -> None:
    """Another member forwards the leader's own announcement back to it."""
    members = [cluster.start(i, f"{i}:9", "n1:9", "n2:9", "n3:9", "alias") for i in IDS]
    cluster.at["alias"] = members[0]  # an alias through which n1 reaches itself
    running = run(*members)
    cluster.run_until(lambda: all(greenlet.ready() for greenlet in running))
    assert cluster.addresses() == ["n1:9", "n2:9", "n3:9"]


def test_change_of_only_the_client_address_is_committed(cluster: Cluster) -> None:
    members = [cluster.start(i, f"{i}:1", http=f"{i}:8080") for i in IDS]
    running = run(*members)
    cluster.run_until(lambda: all(greenlet.ready() for greenlet in running))
    clients = [cluster.configuration.members[i].http_address for i in IDS]
    assert clients == ["n1:8080", "n2:8080", "n3:8080"]


def test_single_voter_commits_its_own_new_address(cluster: Cluster) -> None:
    """Unreachable learners must not matter."""
    leader = cluster.world.replicas["n1"].raft
    single_voter = replace(
        leader.configuration, voters=frozenset({"n1"}), learners=frozenset(IDS[1:])
    )
    leader.propose_configuration(single_voter)
    cluster.run_until(lambda: cluster.configuration.voters == {"n1"})
    (running,) = run(cluster.start("n1", "n1:9"))
    cluster.run_until(running.ready)
    assert cluster.addresses()[0] == "n1:9"


def test_unmoved_member_without_a_leader_neither_warns_nor_stops_campaigning(
    cluster: Cluster,
) -> None:
    cluster.start("n1", "n1:1")
    waiting = cluster.start("n2", "n2:1")
    waiting.addresses._raft.become_follower(9, None)
    (running,) = run(waiting)
    gevent.sleep(0.3)
    assert waiting.addresses.reason == ""
    assert waiting._events.after(0) == []
    assert waiting.addresses._raft.is_reachable
    running.kill()


def test_without_a_leader_members_are_dialed_at_their_announced_addresses(
    cluster: Cluster,
) -> None:
    """That lets them elect one. No member campaigns before a peer has reached it."""
    first, second = cluster.start("n2", "n2:9"), cluster.start("n3", "n3:9", "n2:9")
    for member in (first, second):
        member.addresses._raft.become_follower(9, None)
    running = run(first, second)
    gevent.sleep(0)
    assert not first.addresses._raft.is_reachable
    rafts = [first.addresses._raft, second.addresses._raft]
    cluster.run_until(lambda: all(raft.is_reachable for raft in rafts), ticks=0)
    transports: list[Any] = [first._transport, second._transport]
    assert transports[0].dialled["n3"] == "n3:9"
    assert transports[1].dialled["n2"] == "n2:9"
    gevent.killall(running)


@pytest.mark.parametrize(
    ("peers", "reason"),
    [
        ((), "no node responds at n1:1, n3:1: start this node with --peers"),
        (("n1:9",), "n1:9 reports: no node responds at 127.0.0.1:1"),
        (("n3:9",), "the version running at n3:9 cannot change addresses: upgrade"),
    ],
)
def test_unreachable_member_warns_once_and_does_not_campaign(
    cluster: Cluster, peers: tuple[str, ...], reason: str
) -> None:
    cluster.start("n1", "n1:9")
    cluster.start("n3", "n3:9")
    cluster.old_versions.add("n3:9")
    lost = cluster.start("n2", "127.0.0.1:1", *peers)
    del cluster.at["127.0.0.1:1"]  # for the peers, that address is their own host
    lost.addresses._raft.become_follower(9, None)
    (running,) = run(lost)
    cluster.run_until(lambda: lost.addresses.reason, ticks=0)
    assert reason in lost.addresses.reason
    assert "knows n2 at n2:1, not at 127.0.0.1:1" in lost.addresses.reason
    gevent.sleep(0.05)
    assert len(lost._events.after(0)) == 1
    assert not lost.addresses._raft.is_reachable
    running.kill()


def test_node_on_a_copy_of_a_running_members_disk_stops(cluster: Cluster) -> None:
    cluster.start("n1", "n1:1")
    cluster.start("n2", "n2:1")
    copy = cluster.start("n2", "n2:9")
    (running,) = run(copy)
    cluster.run_until(lambda: cluster.fatal_errors)
    running.kill()
    assert "n2 is already running at n2:1" in cluster.fatal_errors[0]
    assert cluster.addresses()[1] == "n2:1"


def test_join_request_from_a_new_address_moves_the_member(
    cluster: Cluster,
) -> None:
    """The member was added, and moved before it received its log."""
    leader = cluster.start("n1", "n1:1")
    cluster.start("n2", "n2:9")
    joining = gevent.spawn(leader.on_join, JoinRequest("n2", "n2:9", "n2:80", 22), 5.0)
    cluster.run_until(joining.ready)
    assert joining.get().error_code == ""
    assert cluster.addresses()[1] == "n2:9"


@pytest.mark.parametrize(("member_id", "incarnation"), [("n9", 1), ("n2", 23)])
def test_announcement_from_a_non_member_is_rejected(
    cluster: Cluster, member_id: str, incarnation: int
) -> None:
    """The node was removed, or lost its disk, while it was down."""
    leader = cluster.start("n1", "n1:1")
    move = requests.Move(member_id, incarnation, "n2:9", "")
    with pytest.raises(MembershipError, match="not a member, or has another data directory"):
        leader.addresses.on_announcement(move, time.monotonic() + 1, forwarded=False)


def test_override_lapses_when_the_configuration_changes() -> None:
    overrides, known = AddressOverrides(), Member("n2", "n2:1", incarnation=22)
    overrides.record(known, "n2:9")
    assert overrides.apply(known).address == "n2:9"
    for changed in (replace(known, address="n2:5"), replace(known, incarnation=23), Member("n3")):
        assert overrides.apply(changed) == changed
