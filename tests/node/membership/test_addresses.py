"""Address changes: who announces them, and how they reach the configuration."""

from __future__ import annotations

import time
from dataclasses import replace
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import gevent
import pytest

from anchor.node.bootstrap.join import JoinOptions
from anchor.node.events import Events
from anchor.node.membership import addresses
from anchor.node.membership.addresses import AddressOverrides
from anchor.node.membership.membership import Membership
from anchor.raft import Member
from anchor.replica.errors import MembershipError
from anchor.settings import NEWEST_PROTOCOL
from anchor.transport import (
    AdminRequest,
    AdminResponse,
    Identification,
    JoinRequest,
    Unreachable,
    admin_requests,
)
from tests.replica.replicas import IDS, World

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from anchor.raft import Configuration

INCARNATIONS = {"n1": 11, "n2": 22, "n3": 33}


class Neighbourhood:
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
        self.older: set[str] = set()
        self.dead: list[str] = []

    def place(self, member_id: str, address: str, *peers: str, http: str = "") -> Membership:
        """Start a member at this address."""
        itself = Member(member_id, address, http or f"{member_id}:80", INCARNATIONS[member_id])
        replica = self.world.replicas[member_id]
        identity = SimpleNamespace(
            cluster_id="c", succeeds="", incarnation=itself.incarnation, restored=False
        )
        parts: Any = SimpleNamespace(
            raft=replica.raft,
            machine=replica.machine,
            transport=Street(self),
            directory=SimpleNamespace(identity=identity),
            peers=peers,
            local=itself,
            join_options=JoinOptions(),
            election_timeout_seconds=0.05,
            max_protocol=NEWEST_PROTOCOL,
            events=Events(),
            remove_dead_after_seconds=0.0,
        )
        node: Any = SimpleNamespace(
            wake=lambda: None, die=self.dead.append, check_cluster=lambda: None
        )
        membership = self.at[address] = Membership(node, parts)
        membership.configuration_changed(replica.raft.configuration)
        return membership

    def turn_until(self, is_so: Callable[[], object], *, ticks: int = 1) -> None:
        """Run the cluster until the condition holds. With ``ticks=0`` no election happens."""
        with gevent.Timeout(20):
            while not is_so():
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


class Street:
    """One member's transport."""

    claim = None

    def __init__(self, neighbourhood: Neighbourhood) -> None:
        self._neighbourhood = neighbourhood
        self.dialled: dict[str, str] = {}

    def set_members(self, members: Iterable[Member]) -> None:
        """Record the address at which each member is dialed."""
        self.dialled = {member.id: member.address for member in members}

    def connected(self, _member_id: str) -> bool:
        return True

    def identify(self, address: str, timeout_seconds: float) -> Identification:
        assert timeout_seconds > 0
        gevent.sleep(0)
        if address in self._neighbourhood.copies:
            return self._neighbourhood.copies[address]
        if address not in self._neighbourhood.at:
            raise Unreachable(f"{address}: connection refused")
        found = self._neighbourhood.at[address].local
        return Identification(
            found.id, found.incarnation, "c", found.address, found.http_address, "",
            newest_protocol=NEWEST_PROTOCOL,
        )  # fmt: skip

    def admin_request(
        self, address: str, request: AdminRequest, timeout_seconds: float
    ) -> AdminResponse:
        gevent.sleep(0)
        if address not in self._neighbourhood.at:
            raise Unreachable(f"{address}: connection refused")
        if address in self._neighbourhood.older:
            return AdminResponse("bad_request", "unknown operation: 'Move'")
        return self._neighbourhood.at[address].on_admin_request(request, timeout_seconds)


@pytest.fixture
def here(monkeypatch: pytest.MonkeyPatch) -> Neighbourhood:
    """A cluster with short announcement intervals."""
    monkeypatch.setattr(addresses, "PAUSE_SECONDS", (0.002, 0.01))
    monkeypatch.setattr(addresses, "WARN_AFTER_SECONDS", 0.01)
    monkeypatch.setattr(addresses, "resolve_peer", lambda peer: [[peer]])
    return Neighbourhood()


def run(*members: Membership) -> list[gevent.Greenlet[..., None]]:
    """Start the members' address announcements."""
    return [gevent.spawn(member.addresses.run) for member in members]


def test_a_member_that_has_moved_is_written_down_where_it_is(here: Neighbourhood) -> None:
    moved = here.place("n2", "n2:9", http="n2:99")
    others = [here.place(i, f"{i}:1") for i in ("n1", "n3")]
    (running,) = run(moved)
    here.turn_until(running.ready)
    assert here.addresses() == ["n1:1", "n2:9", "n3:1"]
    assert here.configuration.members["n2"].http_address == "n2:99"
    assert moved.addresses._raft.is_reachable
    dialled: Any = others[1]._transport
    assert dialled.dialled["n2"] == "n2:9"


def test_all_have_moved_the_leader_too(here: Neighbourhood) -> None:
    """Another member forwards the leader's own announcement back to it."""
    members = [here.place(i, f"{i}:9", "n1:9", "n2:9", "n3:9", "alias") for i in IDS]
    here.at["alias"] = members[0]  # an alias through which n1 reaches itself
    running = run(*members)
    here.turn_until(lambda: all(greenlet.ready() for greenlet in running))
    assert here.addresses() == ["n1:9", "n2:9", "n3:9"]


def test_another_address_for_clients_alone_is_learnt_as_well(here: Neighbourhood) -> None:
    members = [here.place(i, f"{i}:1", http=f"{i}:8080") for i in IDS]
    running = run(*members)
    here.turn_until(lambda: all(greenlet.ready() for greenlet in running))
    clients = [here.configuration.members[i].http_address for i in IDS]
    assert clients == ["n1:8080", "n2:8080", "n3:8080"]


def test_who_has_the_only_vote_writes_down_itself_where_it_is(here: Neighbourhood) -> None:
    """Unreachable learners must not matter."""
    leader = here.world.replicas["n1"].raft
    alone = replace(leader.configuration, voters=frozenset({"n1"}), learners=frozenset(IDS[1:]))
    leader.propose_configuration(alone)
    here.turn_until(lambda: here.configuration.voters == {"n1"})
    (running,) = run(here.place("n1", "n1:9"))
    here.turn_until(running.ready)
    assert here.addresses()[0] == "n1:9"


def test_who_is_where_it_was_worries_nobody_while_there_is_no_leader(here: Neighbourhood) -> None:
    here.place("n1", "n1:1")
    waiting = here.place("n2", "n2:1")
    waiting.addresses._raft.become_follower(9, None)
    (running,) = run(waiting)
    gevent.sleep(0.3)
    assert waiting.addresses.reason == ""
    assert waiting._events.after(0) == []
    assert waiting.addresses._raft.is_reachable
    running.kill()


def test_without_a_leader_members_are_spoken_to_where_they_say_they_are(
    here: Neighbourhood,
) -> None:
    """That lets them elect one. No member campaigns before a peer has reached it."""
    first, second = here.place("n2", "n2:9"), here.place("n3", "n3:9", "n2:9")
    for each in (first, second):
        each.addresses._raft.become_follower(9, None)
    running = run(first, second)
    gevent.sleep(0)
    assert not first.addresses._raft.is_reachable
    rafts = [first.addresses._raft, second.addresses._raft]
    here.turn_until(lambda: all(raft.is_reachable for raft in rafts), ticks=0)
    ways: list[Any] = [first._transport, second._transport]
    assert ways[0].dialled["n3"] == "n3:9"
    assert ways[1].dialled["n2"] == "n2:9"
    gevent.killall(running)


@pytest.mark.parametrize(
    ("peers", "why"),
    [
        ((), "no node responds at n1:1, n3:1: start this node with --peers"),
        (("n1:9",), "n1:9 reports: no node responds at 127.0.0.1:1"),
        (("n3:9",), "the version running at n3:9 cannot change addresses: upgrade"),
    ],
)
def test_who_cannot_be_found_says_what_is_missing_and_does_not_lead(
    here: Neighbourhood, peers: tuple[str, ...], why: str
) -> None:
    here.place("n1", "n1:9")
    here.place("n3", "n3:9")
    here.older.add("n3:9")
    lost = here.place("n2", "127.0.0.1:1", *peers)
    del here.at["127.0.0.1:1"]  # for the peers, that address is their own host
    lost.addresses._raft.become_follower(9, None)
    (running,) = run(lost)
    here.turn_until(lambda: lost.addresses.reason, ticks=0)
    assert why in lost.addresses.reason
    assert "knows n2 at n2:1, not at 127.0.0.1:1" in lost.addresses.reason
    gevent.sleep(0.05)
    assert len(lost._events.after(0)) == 1
    assert not lost.addresses._raft.is_reachable
    running.kill()


def test_who_runs_on_a_copy_of_a_members_disk_is_told_to_stop(here: Neighbourhood) -> None:
    here.place("n1", "n1:1")
    here.place("n2", "n2:1")
    copy = here.place("n2", "n2:9")
    (running,) = run(copy)
    here.turn_until(lambda: here.dead)
    running.kill()
    assert "n2 is already running at n2:1" in here.dead[0]
    assert here.addresses()[1] == "n2:1"


def test_who_asks_to_be_let_in_again_from_elsewhere_is_still_the_member(
    here: Neighbourhood,
) -> None:
    """The member was added, and moved before it received its log."""
    leader = here.place("n1", "n1:1")
    here.place("n2", "n2:9")
    asking = gevent.spawn(leader.on_join, JoinRequest("n2", "n2:9", "n2:80", 22), 5.0)
    here.turn_until(asking.ready)
    assert asking.get().error_code == ""
    assert here.addresses()[1] == "n2:9"


@pytest.mark.parametrize(("member_id", "incarnation"), [("n9", 1), ("n2", 23)])
def test_who_is_no_member_does_not_get_in_by_moving(
    here: Neighbourhood, member_id: str, incarnation: int
) -> None:
    """The node was removed, or lost its disk, while it was down."""
    leader = here.place("n1", "n1:1")
    move = admin_requests.Move(member_id, incarnation, "n2:9", "")
    with pytest.raises(MembershipError, match="not a member, or has another data directory"):
        leader.addresses.on_announcement(move, time.monotonic() + 1, forwarded=False)


def test_what_the_configuration_says_later_is_newer() -> None:
    whereabouts, known = AddressOverrides(), Member("n2", "n2:1", incarnation=22)
    whereabouts.record(known, "n2:9")
    assert whereabouts.apply(known).address == "n2:9"
    for changed in (replace(known, address="n2:5"), replace(known, incarnation=23), Member("n3")):
        assert whereabouts.apply(changed) == changed
