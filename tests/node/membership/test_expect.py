"""Identically started nodes bootstrap exactly one cluster, in any order and despite crashes."""

from __future__ import annotations

import random
from contextlib import closing
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import SimpleNamespace

import gevent
import pytest

from anchor.conventions.protocols import NEWEST_PROTOCOL
from anchor.node.dependencies import JoinOptions
from anchor.node.events import Events
from anchor.node.membership.bootstrap_expect import (
    LOG_DELAY_SECONDS,
    DiscoveryResult,
    ExpectBootstrap,
    cluster_id_of,
    evaluate_round,
    resolve_peer,
    select_address_family,
)
from anchor.node.startup import _resume_bootstrap
from anchor.node.sync import Signal
from anchor.raft import Configuration, Entry, EntryKind, HardState, Member, Options, Raft, Role
from anchor.storage import DataDirectory
from anchor.transport import Identification, Unreachable
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled
from tests.support.storage.memory_log import MemoryLog


def node(name: str, *view: str, cluster: str = "", incarnation: int = 1) -> Identification:
    """Return a node's ``Identify`` response."""
    return Identification(name, incarnation, cluster, f"{name}:1", "", "", bootstrap_members=view)


N1 = Member("n1", "n1:1", incarnation=1)
ALL = ("n1", "n2", "n3")


def test_only_the_first_id_initiates_once_all_views_agree() -> None:
    responses = {f"{i}:1": node(i, *ALL) for i in ALL}
    assert evaluate_round(N1, 3, responses) == DiscoveryResult(
        ALL, ("n2:1", "n3:1"), is_initiator=True
    )
    n2 = Member("n2", incarnation=1)
    assert evaluate_round(n2, 3, responses) == DiscoveryResult(
        ALL, ("n1:1", "n3:1"), is_initiator=False
    )


@pytest.mark.parametrize(
    ("responses", "obstacle"),
    [
        ({"n2:1": node("n2", *ALL)}, "only 2 of 3 nodes are up"),
        ({"n2:1": node("n2", *ALL), "n3:1": None}, "no response from n3:1"),
        ({"n2:1": node("n2"), "n3:1": node("n3", cluster="c")}, "n3:1 is in a cluster"),
        ({"n2:1": None, "n3:1": node("n3", cluster="c")}, "n3:1 is in a cluster"),
        ({"n2:1": node("n2"), "n3:1": node("n1", incarnation=2)}, "two nodes are named n1"),
        ({"a": node("n2"), "b": node("n2", incarnation=2), "c": node("n3")}, "are named n2"),
        # One node under two addresses counts once.
        ({"n2:1": node("n2", *ALL), "also-n2:1": node("n2", *ALL)}, "only 2 of 3 nodes are up"),
    ],
)
def test_no_node_bootstraps_without_a_full_view(
    responses: dict[str, Identification | None], obstacle: str
) -> None:
    """Every address must respond with a distinct id, and none may be in a cluster."""
    result = evaluate_round(N1, 3, {"n1:1": node("n1", *ALL), **responses})
    assert obstacle in result.obstacle
    assert not result.view
    assert not result.is_initiator


def test_one_differing_view_prevents_bootstrap() -> None:
    responses = {"n2:1": node("n2", *ALL), "n3:1": node("n3", "n2", "n3", "n4")}
    result = evaluate_round(N1, 3, responses)
    assert result.view == ALL
    assert not result.is_initiator


def test_peer_name_resolves_to_all_its_addresses_or_to_itself() -> None:
    assert resolve_peer("localhost:7001")[0] in (["127.0.0.1:7001"], ["[::1]:7001"])
    assert resolve_peer("[::1]:7001") == [["[::1]:7001"]]
    assert resolve_peer("no-such-host.invalid:7001") == [["no-such-host.invalid:7001"]]


def test_address_family_in_which_all_nodes_respond_is_selected() -> None:
    both = [["127.0.0.1:1", "127.0.0.2:1"], ["[::1]:1"]]
    n2 = node("n2")
    everywhere = {"127.0.0.1:1": n2, "127.0.0.2:1": n2, "[::1]:1": n2}
    assert list(select_address_family([both], everywhere)) == both[0]
    assert list(select_address_family([both], {**everywhere, "127.0.0.1:1": None})) == both[1]
    nowhere = dict.fromkeys(everywhere)
    assert select_address_family([both, []], nowhere) == dict.fromkeys(both[0])


def test_interrupted_bootstrap_resumes_at_the_next_start(tmp_path: Path) -> None:
    """Entry 1 is durable, but the cluster id is not."""
    with closing(DataDirectory.open(tmp_path / "n1", "n1")) as directory:
        local = Member("n1", "n1:1", incarnation=directory.identity.incarnation)
        initial = Configuration({"n1": local}, frozenset({"n1"}))
        entry = Entry(1, 1, EntryKind.CONFIGURATION, initial.encode())
        directory.log.append([entry], HardState(1))
        directory.log.sync()
        assert directory.is_new
    with closing(DataDirectory.open(tmp_path / "n1", "n1")) as directory:
        _resume_bootstrap(directory, Events())
        assert directory.identity.cluster_id == cluster_id_of(initial)  # as on the other members
        assert directory.log.entries(1, 1, 1 << 20) == [entry]
        assert directory.log.last_index() == 1


# --------------------------------------------------------------------- many orders, many crashes


@dataclass
class Machine:
    """A simulated node: its disk, and its process's memory while it is up."""

    name: str
    incarnation: int
    cluster: str = ""  # on disk
    up: bool = False
    view: tuple[str, ...] = ()
    responses: dict[str, Identification | None] = field(default_factory=dict)
    unqueried: list[str] = field(default_factory=list)  # addresses not yet queried in this round


class BootstrapSimulation:
    """N nodes plus spares. Each request is a separate step, in random order."""

    def __init__(self, seed: int, *, spare: int, wipes: bool) -> None:
        self.rng = random.Random(seed)
        self.expect = self.rng.choice([2, 3, 5])
        names = [f"n{i}" for i in range(1, self.expect + spare + 1)]
        self.machines = {name: Machine(name, 1) for name in names}
        self.wipes = wipes
        self.bootstrapped: list[tuple[str, str]] = []  # cluster, initiator

    def response_of(self, machine: Machine) -> Identification | None:
        """Return the node's current response, or None if it is down."""
        if not machine.up:
            return None
        view = () if machine.cluster else machine.view
        return node(machine.name, *view, cluster=machine.cluster, incarnation=machine.incarnation)

    def step(self, *, without_faults: bool) -> None:
        """Start, crash or advance a random node."""
        machine = self.rng.choice(list(self.machines.values()))
        if not machine.up:
            if without_faults or self.rng.random() < 0.3:
                machine.up, machine.view, machine.unqueried = True, (), []
            return
        if not without_faults and self.rng.random() < 0.02:
            machine.up = False
            # Only a node without a cluster may lose its disk; otherwise the cluster could be lost.
            if self.wipes and not machine.cluster and self.rng.random() < 0.5:
                machine.incarnation += 1
            return
        if not machine.cluster:
            self._query_next(machine)

    def _query_next(self, machine: Machine) -> None:
        if not machine.unqueried:
            machine.responses, machine.unqueried = {}, sorted(self.machines)
            self.rng.shuffle(machine.unqueried)
        name = machine.unqueried.pop()
        machine.responses[name] = self.response_of(self.machines[name])
        if machine.unqueried:
            return
        local = Member(machine.name, incarnation=machine.incarnation)
        result = evaluate_round(local, self.expect, machine.responses)
        machine.view = result.view
        if result.in_cluster:
            # Joining adopts the cluster of a peer that is still up.
            peer = self.machines[self.rng.choice(result.in_cluster)]
            machine.cluster = peer.cluster if peer.up else ""
        elif result.is_initiator:
            machine.cluster = f"{machine.name}/{machine.incarnation}"
            self.bootstrapped.append((machine.cluster, machine.name))


@pytest.mark.system
@pytest.mark.parametrize("spare", [0, 1, 3])
@pytest.mark.parametrize("wipes", [False, True])
def test_exactly_one_cluster_is_bootstrapped(spare: int, *, wipes: bool) -> None:
    """Each case runs many orders of starts, crashes and lost disks."""
    for seed in range(FIRST_SEED, FIRST_SEED + scaled(150)):
        simulation = BootstrapSimulation(seed, spare=spare, wipes=wipes)
        for step in range(3000):
            simulation.step(without_faults=step > 1000)
            assert len(simulation.bootstrapped) <= 1, (seed, simulation.bootstrapped)
            if all(machine.cluster for machine in simulation.machines.values()):
                break
        clusters = {machine.cluster for machine in simulation.machines.values()}
        assert clusters == {simulation.bootstrapped[0][0]}, seed


# --------------------------------------------------------------------- one real round


class Network:
    """The responses by address, and the cluster id that the transport was given."""

    def __init__(self, responses: dict[str, Identification]) -> None:
        self.responses = responses
        self.cluster_id = ""

    def identify(self, address: str, timeout_seconds: float) -> Identification:
        assert timeout_seconds > 0
        if address not in self.responses:
            raise Unreachable(address)
        return self.responses[address]

    def set_cluster_id(self, cluster_id: str) -> None:
        self.cluster_id = cluster_id


class Disk:
    """A data directory that records the cluster id."""

    def __init__(self, raft: Raft) -> None:
        self._raft = raft
        self.cluster_id = ""

    @property
    def is_new(self) -> bool:
        return not self.cluster_id

    def set_cluster_id(self, cluster_id: str) -> None:
        """Check that entry 1 is durable, or a crash could leave a cluster without members."""
        assert self._raft.log.persisted_index >= 1
        self.cluster_id = cluster_id


NAME = [[f"10.0.0.{number}:7001" for number in (1, 2, 3)]]


def bootstrap_of(network: Network) -> tuple[ExpectBootstrap, Raft, Disk]:
    """Return the bootstrap of n1, whose one peer name resolves to all nodes."""
    raft = Raft("n1", MemoryLog(), Options(), random.Random(1))
    disk = Disk(raft)
    deps = SimpleNamespace(
        work_signal=Signal(),
        peers=("anchor:7001",),
        local_member=N1,
        raft=raft,
        directory=disk,
        transport=network,
        join_options=JoinOptions(bootstrap_expect=3),
        events=Events(),
        max_protocol=NEWEST_PROTOCOL,
        election_timeout_seconds=0.0,
    )
    return ExpectBootstrap(deps, lambda _peer: NAME), raft, disk  # type: ignore[arg-type]


def persist_forever(raft: Raft) -> None:
    """Report each Ready as persisted, as a node does."""
    while True:
        while raft.has_ready():
            raft.persisted(raft.ready().number)
        gevent.sleep(0)


def test_initiator_that_was_invited_during_a_round_does_not_bootstrap() -> None:
    responses = {address: node(i, *ALL) for address, i in zip(NAME[0], ALL, strict=True)}
    bootstrap, raft, disk = bootstrap_of(Network(responses | {f"{i}:1": node(i) for i in ALL}))
    gevent.spawn(setattr, disk, "cluster_id", "other")
    assert bootstrap.discover()
    assert raft.last_log_index == 0


def test_one_name_for_all_nodes_bootstraps_with_all_as_voters(
    caplog: pytest.LogCaptureFixture,
) -> None:
    addresses = NAME[0]
    network = Network({addresses[0]: node("n1"), addresses[1]: node("n2")})
    bootstrap, raft, disk = bootstrap_of(network)
    with caplog.at_level("INFO"):
        for _ in range(2):
            assert not bootstrap.discover()
    assert caplog.text.count("no response from 10.0.0.3:7001") == 1
    network.responses[addresses[2]] = node("n3")
    assert not bootstrap.discover()  # the others have not reported the same view yet
    assert bootstrap.view == ALL
    assert raft.last_log_index == 0
    network.responses |= {
        address: replace(node(i, *ALL), newest_protocol=newest)
        for address, i, newest in zip(addresses, ALL, (NEWEST_PROTOCOL, 2, 3), strict=True)
    }
    assert not bootstrap.discover()
    assert "n2 is unreachable at its advertised address n2:1" in bootstrap.reason
    assert raft.last_log_index == 0
    network.responses |= {f"{i}:1": node(i) for i in ALL}
    running = gevent.spawn(persist_forever, raft)
    assert bootstrap.discover()
    running.kill()
    assert disk.cluster_id == network.cluster_id != ""
    assert raft.configuration.voters == set(ALL)
    assert (raft.role, raft.commit_index) == (Role.PRE_CANDIDATE, 0)  # it needs another vote
    assert raft.configuration.protocol_version == 2  # the newest that n2 supports
    assert bootstrap.others == tuple(addresses[1:])


def test_changing_obstacles_are_logged_only_if_they_persist(
    caplog: pytest.LogCaptureFixture,
) -> None:
    resolutions = iter([[["anchor:7001"]], NAME] * 5 + [NAME])  # that name has no address at first
    bootstrap, _, _ = bootstrap_of(Network({}))
    now = 0.0
    bootstrap = ExpectBootstrap(bootstrap._deps, lambda _peer: next(resolutions), lambda: now)
    with caplog.at_level("INFO"):
        for _ in range(10):
            assert not bootstrap.discover()
            now += 0.2
        assert [record.message for record in caplog.records] == [
            "waiting for 3 nodes to bootstrap a cluster: cannot resolve anchor yet"
        ]
        assert "no response from 10.0.0.1:7001" in bootstrap.reason
        now += LOG_DELAY_SECONDS
        assert not bootstrap.discover()
    assert len(caplog.records) == 2


def test_no_bootstrap_if_any_peer_is_in_a_cluster() -> None:
    responses = {address: node(i, *ALL) for address, i in zip(NAME[0], ALL, strict=True)}
    responses[NAME[0][1]] = node("n2", cluster="c")
    bootstrap, raft, disk = bootstrap_of(Network(responses))
    assert bootstrap.discover()
    assert (raft.last_log_index, disk.cluster_id, bootstrap.view) == (0, "", ())


@pytest.mark.parametrize(
    ("incarnation", "is_initial", "copies"), [(1, True, True), (2, True, False), (1, False, False)]
)
def test_a_node_copies_only_an_initial_configuration_that_names_its_disk(
    incarnation: int, *, is_initial: bool, copies: bool
) -> None:
    """Any member can supply the entry, even if the initiator is gone."""
    members = {i: Member(i, f"{i}:1", incarnation=incarnation) for i in ALL}
    configuration = Configuration(members, frozenset(ALL))
    cluster_id = cluster_id_of(configuration) if is_initial else "c"
    member = replace(node("n3", cluster=cluster_id), configuration=configuration.encode())
    bootstrap, raft, disk = bootstrap_of(Network({NAME[0][2]: member}))
    running = gevent.spawn(persist_forever, raft)
    assert bootstrap.discover()
    running.kill()
    expected = (cluster_id, configuration) if copies else ("", Configuration())
    assert (disk.cluster_id, raft.configuration) == expected
