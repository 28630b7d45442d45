"""An autoscaling group replaces hosts, and goes on at the instant that the new node is ready.

Dead voters cost Docker Swarm and Vault the quorum (moby/moby #30847, hashicorp/vault #18004).
"""

from __future__ import annotations

from contextlib import contextmanager
from types import SimpleNamespace

import pytest

from anchor.node.dependencies import JoinOptions
from anchor.node.events import Events
from anchor.node.membership.dead_members import DeadMemberRemover
from anchor.node.membership.remove import without_member
from anchor.node.membership.replacement import NewVoterCheck
from anchor.transport import Identification, Unreachable
from tests.simulation.faults.admin import Join
from tests.simulation.scenarios.scenario import scripted
from tests.simulation.scenarios.witness_scenario import write
from tests.simulation.world.witness import WitnessConditions
from tests.support.scale import scaled

DEAD_MS = 4000.0
POLL_MS = DEAD_MS / 10
REPLACEMENT_MS = 4 * DEAD_MS
SIZES = pytest.mark.parametrize("size", [2, 3, 5], ids=["witness", "three", "five"])


class Host:
    """Runs the real removal and readiness code on a simulated node, and is its transport."""

    def __init__(self, scenario, node, dead_ms):
        self._scenario, self._cluster, self.node = scenario, scenario.cluster, node
        self._configuration = None
        self.deps = deps = SimpleNamespace(
            raft=node.raft,
            transport=self,
            # The log counts as compacted, so the hourly limit applies from the first removal.
            directory=SimpleNamespace(log=SimpleNamespace(first_index=lambda: 2)),
            events=Events(),
            join_options=JoinOptions(),
            remove_dead_after_seconds=dead_ms / 1000,
        )
        self.new_voter = NewVoterCheck(deps)
        self.remover = DeadMemberRemover(
            deps, self, lambda member: member, lambda: self._cluster.agenda.now_ms / 1000
        )

    def follow_configuration(self):
        if self._configuration is not self.node.raft.configuration:
            self._configuration = self.node.raft.configuration
            self.new_voter.configuration_changed()
            self.remover.configuration_changed()

    def is_ready(self):
        is_waiting = self.new_voter.check() and self.new_voter.delays_readiness
        return self.node.id in self.node.raft.configuration.voters and not is_waiting

    def connected(self, member_id):
        is_cut = self._cluster.network.is_cut(self.node.id, member_id)
        return self._cluster.nodes[member_id].up and not is_cut

    def seconds_since_contact(self, member_id):
        return 0.0 if self.connected(member_id) else None

    def identify(self, address, _timeout_seconds):
        peer = self._cluster.nodes[address.partition(":")[0]]
        if not self.connected(peer.id):
            raise Unreachable(address)
        incarnation, contacts = peer.identity.incarnation, ((self.node.id, 0),)
        return Identification(peer.id, incarnation, "c", address, "", "", last_contacts=contacts)

    def remove(self, member_id, _deadline, *, forwarded, leave_vacancy, is_dead=True):
        assert forwarded
        assert is_dead
        assert not leave_vacancy, "only replaced voters are removed within the hour"
        remaining = without_member(self.node.raft.configuration, member_id)
        self._scenario.propose_members(self.node, remaining)


class Group:
    """The hosts of a cluster."""

    def __init__(self, scenario, dead_ms):
        self.scenario = scenario
        self.hosts = {i: Host(scenario, n, dead_ms) for i, n in scenario.cluster.nodes.items()}
        scenario.cluster.checkers.append(self)
        if dead_ms:
            self._poll()

    def changed(self, node):
        self.hosts[node.id].follow_configuration()

    def _poll(self):
        for host in self.hosts.values():
            if host.node.up:
                host.remover.poll()
        self.scenario.cluster.later(POLL_MS, self._poll)

    def create(self, node_id):
        self.scenario.inject(Join(0.0, duration_ms=REPLACEMENT_MS, target=node_id))
        raft = self.scenario.node(node_id).raft
        self.scenario.until(lambda: node_id in raft.configuration.voters, REPLACEMENT_MS)

    def await_ready(self, node_id):
        self.scenario.until(self.hosts[node_id].is_ready, REPLACEMENT_MS)

    def members(self):
        return {node.id for node in self.scenario.cluster.members()}


@contextmanager
def group_of(size, spares, seed=0, dead_ms=DEAD_MS):
    witness = {"witness": WitnessConditions(10.0)} if size == 2 else {}
    with scripted(seed, voters=size, spares=spares, **witness) as scenario:
        scenario.establish_leader("n1")
        scenario.run_for(500.0)
        yield scenario, Group(scenario, dead_ms)


@SIZES
@pytest.mark.parametrize("seed", range(scaled(2)))
@pytest.mark.parametrize("order", ["delete first", "create first"])
def test_replacing_every_host_keeps_the_quorum(size, order, seed):
    with group_of(size, size, seed) as (scenario, group):
        old = group.members()
        new = sorted(group.hosts.keys() - old)

        def delete():
            node_id = min(old, key=lambda i: (not scenario.node(i).is_leader, i))
            old.remove(node_id)
            scenario.node(node_id).crash()

        for node_id in new:
            if order == "delete first":
                delete()
            group.create(node_id)
            group.await_ready(node_id)
            if order == "create first":
                delete()
        scenario.until(lambda: group.members() == set(new), REPLACEMENT_MS)
        write(scenario, new[0], "replaced")


@pytest.mark.costly
@SIZES
@pytest.mark.parametrize("fault", ["restart", "partition"])
def test_briefly_absent_voter_is_not_replaced(size, fault):
    with group_of(size, 1) as (scenario, group):
        new, absent = f"n{size + 1}", scenario.node("n2")
        if fault == "restart":
            absent.crash()
        else:
            scenario.connect(" ".join(sorted(group.hosts.keys() - {"n2"})))
        group.create(new)
        scenario.run_for(2 * POLL_MS)
        assert not group.hosts[new].is_ready()
        if fault == "restart":
            absent.start()
            group.hosts["n2"] = Host(scenario, absent, DEAD_MS)
        scenario.connect_all()
        group.await_ready(new)
        scenario.run_for(2 * DEAD_MS)
        assert group.members() == set(group.hosts)


def test_grown_cluster_keeps_the_hourly_limit_and_stays_ready():
    with group_of(3, 2) as (scenario, group):
        for node_id in ("n4", "n5"):
            group.create(node_id)
            assert group.hosts[node_id].is_ready()
        scenario.run_for(2 * DEAD_MS)
        scenario.node("n2").crash()
        scenario.run_for(2 * DEAD_MS)
        assert group.members() == set(group.hosts)
        assert group.hosts["n5"].is_ready()


def test_one_new_voter_replaces_only_one_dead_voter():
    with group_of(5, 1) as (scenario, group):
        scenario.node("n2").crash()
        scenario.node("n3").crash()
        group.create("n6")
        scenario.run_for(3 * DEAD_MS)
        assert group.members() == {"n1", "n3", "n4", "n5", "n6"}
        assert "member remove n3" in group.hosts["n6"].new_voter.check()


@pytest.mark.parametrize(("size", "expected"), [(3, 0), (5, 5)])
def test_new_cluster_that_loses_a_node_at_once_is_ready(size, expected):
    with scripted(0, voters=size - 1, spares=1) as scenario:
        scenario.establish_leader("n1")
        group = Group(scenario, DEAD_MS)
        last = group.hosts[f"n{size}"]
        last.deps.join_options = JoinOptions(bootstrap_expect=expected)
        group.create(last.node.id)
        scenario.node("n2").crash()
        assert "member remove n2" in last.new_voter.check()
        assert last.is_ready()


def test_without_the_flag_a_new_voter_only_warns():
    with group_of(3, 1, dead_ms=0.0) as (scenario, group):
        scenario.node("n2").crash()
        group.create("n4")
        scenario.run_for(DEAD_MS)
        assert group.hosts["n4"].new_voter.check().endswith("run `member remove n2`")
        assert group.hosts["n4"].is_ready()
        group.hosts["n1"].remove("n2", 0.0, forwarded=True, leave_vacancy=False)
        scenario.until(lambda: not group.hosts["n4"].new_voter.check(), REPLACEMENT_MS)
