"""A node without peers: when it bootstraps, and when it defers to another cluster."""

from __future__ import annotations

import random
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import gevent
import pytest

from anchor.conventions.protocols import NEWEST_PROTOCOL
from anchor.fsm import encode_batch, encode_put
from anchor.node.dependencies import JoinOptions
from anchor.node.events import Events
from anchor.node.machine import NodeMachine
from anchor.node.membership import single_node
from anchor.node.membership.single_node import CLAIM_TTL_SECONDS, SingleNodeGuard, Step, next_step
from anchor.node.sync import Signal
from anchor.raft import Configuration, Entry, EntryKind, HardState, Member, Options, Raft
from anchor.storage import DataDirectory
from anchor.transport import Claim, Identification
from tests.support.storage.memory_log import MemoryLog

OTHER_CLUSTER = "c0ffee"
LOST_INCARNATION = 99  # the incarnation of the previous disk


class World:
    """Node n1 on an empty disk, with a clock that advances whenever it is read."""

    def __init__(self, directory: DataDirectory, *peers: str, is_alone=False) -> None:
        self.now = 0.0
        self.directory = directory
        self.raft = Raft("n1", MemoryLog(), Options(), random.Random(1))
        self.transport = SimpleNamespace(claim=None, set_cluster_id=lambda _id: None)
        self.events = Events()
        self.machine = NodeMachine(directory.state)
        self.local = Member("n1", "n1:1", incarnation=directory.identity.incarnation)
        deps: Any = SimpleNamespace(
            raft=self.raft,
            transport=self.transport,
            directory=directory,
            events=self.events,
            machine=self.machine,
            local_member=self.local,
            peers=peers,
            election_timeout_seconds=1.0,
            max_protocol=NEWEST_PROTOCOL,
            join_options=JoinOptions(is_alone=is_alone),
            work_signal=Signal(),
        )
        self.guard = SingleNodeGuard(deps, self.clock)

    def clock(self) -> float:
        self.now += 0.5
        return self.now

    def claim(self, incarnation: int = LOST_INCARNATION, cluster_id: str = OTHER_CLUSTER) -> None:
        """Simulate a message to n1 from a member of another cluster."""
        self.transport.claim = Claim(cluster_id, "n2", incarnation, self.now)

    def bootstrap(self) -> None:
        """Bootstrap the cluster, while another greenlet processes the core's output."""
        persisting = gevent.spawn(self.persist_forever)
        try:
            with gevent.Timeout(10):
                self.guard.run()
        finally:
            persisting.kill()

    def persist_forever(self) -> None:
        """Report each Ready as persisted, as a node does."""
        while True:
            while self.raft.has_ready():
                self.raft.persisted(self.raft.ready().number)
            gevent.sleep(0)

    @property
    def reason(self) -> str:
        """Why the node does not serve clients now."""
        self.guard.poll()
        return self.guard.reason

    def messages(self) -> list[str]:
        """Return the messages of all events."""
        self.guard.poll()
        return [event.message for event in self.events.after(0)]


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    """A node without peers."""
    with closing(DataDirectory.open(tmp_path / "n1", "n1")) as directory:
        yield World(directory)


def test_node_that_expects_only_itself_bootstraps_without_the_wait(world):
    alone = World(world.directory, is_alone=True)
    alone.bootstrap()
    assert alone.now < single_node.LISTEN_SECONDS
    assert alone.raft.committed_configuration.voters == {"n1"}


def test_node_that_no_cluster_contacts_bootstraps_once_after_a_wait(world: World) -> None:
    could_bootstrap = world.guard.may_bootstrap
    world.bootstrap()
    assert could_bootstrap
    assert not world.guard.may_bootstrap
    assert world.now >= single_node.LISTEN_SECONDS
    assert world.directory.identity.cluster_id
    assert world.raft.committed_configuration.voters == {"n1"}
    assert world.reason == ""
    assert len(world.messages()) == 1


def test_contacted_node_does_not_bootstrap_and_joins_once_its_disk_is_added(world: World) -> None:
    world.claim()
    running = gevent.spawn(world.guard.run)
    gevent.sleep(0)  # it has polled once
    (warning,) = world.messages()
    assert f"n2 of cluster {OTHER_CLUSTER} expects n1 here with another disk" in warning
    assert "--replace --peers" in warning
    assert world.reason == warning
    assert world.messages() == [warning]
    assert world.directory.is_new
    assert world.raft.last_log_index == 0
    world.claim(world.local.incarnation)
    running.get(timeout=10)
    assert world.directory.identity.cluster_id == OTHER_CLUSTER
    assert world.reason == ""
    assert world.messages()[1:] == [f"joined cluster {OTHER_CLUSTER} through n2"]


def test_node_warns_and_does_not_bootstrap_after_the_contact_stops(world: World) -> None:
    """It may only be unreachable, and bootstrapping would then create a second cluster."""
    world.claim()
    assert "expects n1 here" in world.reason
    world.now += CLAIM_TTL_SECONDS
    assert "has stopped contacting it" in world.reason
    assert "If n1 was removed from that cluster, restart this node" in world.reason
    assert world.messages()[1:] == [world.reason]
    assert next_step(world.transport.claim, world.local.incarnation, has_listened=True) is (
        Step.LISTEN
    )
    world.claim()
    assert "expects n1 here" in world.reason
    assert len(world.messages()) == 3


def test_single_node_cluster_stops_serving_while_another_cluster_claims_it(world: World) -> None:
    world.bootstrap()
    world.claim()
    assert "move that directory away and start this node once with --replace" in world.reason
    assert "To keep this cluster, start this node with another --port" in world.reason
    assert world.messages()[1:] == [world.reason]
    world.now += CLAIM_TTL_SECONDS
    assert world.reason == ""
    assert world.messages()[2:] == [
        f"serving clients: the conflict with cluster {OTHER_CLUSTER} has ended",
    ]
    world.claim()
    assert world.reason
    local, other = world.local, Member("n5")
    both = Configuration({"n1": local, "n5": other}, frozenset({"n1"}), learners=frozenset({"n5"}))
    world.raft.activate_configuration(2, both)
    assert world.reason == ""


def test_members_of_the_predecessor_cluster_are_ignored(tmp_path: Path) -> None:
    """This cluster was restored or recovered from that one."""
    with closing(DataDirectory.open(tmp_path / "n1", "n1")) as directory:
        directory.set_cluster_id(OTHER_CLUSTER)
        local = Member("n1", incarnation=directory.identity.incarnation)
        only = Configuration({"n1": local}, frozenset({"n1"}))
        entry = Entry(1, 1, EntryKind.CONFIGURATION, only.encode())
        directory.force_cluster("new", [entry], HardState(1))
    with closing(DataDirectory.open(tmp_path / "n1", "n1")) as directory:
        world = World(directory, "n2:1")
        world.claim()
        world.guard.check_peers([peer(OTHER_CLUSTER, "n2", "n3")])
        assert world.reason == ""
        world.claim(cluster_id="another")
        assert world.reason


def peer(cluster_id: str, *members: str) -> Identification:
    """Return the ``Identify`` response of n2, in that cluster with these members."""
    configuration = Configuration({i: Member(i) for i in members}, frozenset(members))
    return Identification(
        "n2", 22, cluster_id, "n2:1", "", "", configuration=configuration.encode()
    )


def put(world: World) -> None:
    """Store one key."""
    entry = Entry(1, 1, EntryKind.COMMAND, encode_batch(5, 1, [encode_put(b"k", b"v")]))
    world.machine.apply([entry])


@pytest.mark.parametrize(
    ("members", "holds_keys", "serves"),
    [
        (("n2",), False, False),
        (("n2",), True, True),  # either cluster may be the mistake
        (("n2", "n3"), True, False),
    ],
)
def test_single_node_with_peers_in_another_cluster_warns(
    tmp_path: Path, members: tuple[str, ...], *, holds_keys: bool, serves: bool
) -> None:
    """It also stops serving, unless the other cluster is as likely to be the mistake."""
    with ExitStack() as stack:
        directory = stack.enter_context(closing(DataDirectory.open(tmp_path / "n1", "n1")))
        directory.set_cluster_id("ours")
        world = World(directory, "n2:1")
        if holds_keys:
            put(world)
        world.guard.check_peers([peer("ours", "n1", "n2"), peer("", *members)])
        assert world.messages() == []
        world.guard.check_peers([peer(OTHER_CLUSTER, *members)])
        (warning,) = world.messages()
        world.guard.check_peers([])  # the peer may be down for a moment
        assert world.messages() == [warning]
        assert f"n2 at n2:1, listed in --peers, is in cluster {OTHER_CLUSTER}" in warning
        assert (world.reason == "") == serves
        assert ("serving only stale reads" in warning) == (not serves)
        world.guard.check_peers([peer("")])
        assert world.reason == ""


def test_multi_node_cluster_keeps_serving_if_a_peer_is_in_another_cluster(tmp_path: Path) -> None:
    with closing(DataDirectory.open(tmp_path / "n1", "n1")) as directory:
        directory.set_cluster_id("ours")
        world = World(directory, "n2:1")
        members = {i: Member(i) for i in ("n1", "n3")}
        world.raft.activate_configuration(1, Configuration(members, frozenset(members)))
        world.claim()
        world.guard.check_peers([peer(OTHER_CLUSTER, "n2")])
        assert world.reason == ""
        (warning,) = world.messages()
        assert "belongs to cluster ours: one is in the wrong cluster. After a restore" in warning


def test_joining_node_reports_no_conflict(tmp_path: Path) -> None:
    """Its peers contact it before it has stored the cluster id."""
    with closing(DataDirectory.open(tmp_path / "n1", "n1")) as directory:
        world = World(directory, "n2:1")
        world.guard.check_peers([peer(OTHER_CLUSTER, "n2", "n3")])
        world.claim()
        assert world.messages() == []
        assert not world.guard.may_bootstrap
        directory.set_cluster_id(OTHER_CLUSTER)
        assert world.reason == ""
