"""Read scenarios: leaders that have been deposed and do not know it yet."""

from __future__ import annotations

import pytest

from tests.simulation.scenarios.scenario import scripted
from tests.simulation.world.node import Node
from tests.support.scale import scaled

SEEDS = pytest.mark.parametrize("seed", range(scaled(3)))


def value_at(node: Node) -> str | None:
    """Return the value in a node's local state."""
    stored = node.replica.machine.get(b"k0")
    return None if stored is None else stored.value.decode()


@SEEDS
def test_deposed_leader_serves_no_read(seed: int) -> None:
    """Jepsen found such stale reads in etcd and Consul in 2014."""
    with scripted(seed, lease_read_ratio=0.0) as scenario:  # leases assume a correct clock
        old, reader = scenario.establish_leader("n1"), scenario.add_client()
        scenario.add_client().put_all(scenario, "n1", "old")
        old.rate.override(0.2)  # it is slow to notice that it has lost its quorum
        scenario.connect("n2 n3")
        scenario.elect("n2")
        scenario.add_client().put_all(scenario, "n2", "new")
        assert old.is_leader
        assert value_at(old) == "old"
        reader.get("n1")
        scenario.run_for(300.0)
        assert reader.response() is None
        assert old.is_leader


@SEEDS
def test_new_leader_serves_no_read_before_committing_in_its_term(seed: int) -> None:
    """Its commit index may be behind acknowledged writes (etcd-io/etcd #7331)."""
    with scripted(seed) as scenario:
        old, new, reader = (
            scenario.establish_leader("n1"),
            scenario.node("n2"),
            scenario.add_client(),
        )
        scenario.add_client().put_all(scenario, "n1", "old")
        scenario.until(lambda: scenario.is_caught_up(new))
        scenario.add_client().put_all(scenario, "n1", "new")
        old.crash()
        assert new.raft.commit_index < scenario.cluster.committed.last_index
        scenario.elect("n2")
        scenario.connect()
        assert value_at(new) == "old"
        reader.get("n2")
        scenario.run_for(300.0)
        assert reader.response() is None
        scenario.connect("n2 n3")
        scenario.until(reader.response)


@SEEDS
def test_lease_expires_while_the_leader_is_paused(seed: int) -> None:
    """See Kleppmann, "How to do distributed locking", 2016."""
    with scripted(seed) as scenario:
        old, reader = scenario.establish_leader("n1"), scenario.add_client()
        scenario.add_client().put_all(scenario, "n1", "old")
        scenario.take_lease(old)
        old.pause()
        scenario.connect("n2 n3")
        scenario.elect("n2")
        scenario.add_client().put_all(scenario, "n2", "new")
        reader.get("n1", lease=True)
        scenario.run_for(10.0)
        assert old.is_leader
        assert value_at(old) == "old"
        old.resume()  # the read is the first event that it handles
        scenario.run_for(100.0)
        assert reader.response() is None
        scenario.connect_all()
        scenario.until(reader.response)


@SEEDS
def test_paused_leader_uses_no_expired_lease_for_a_forwarded_read(seed: int) -> None:
    """With five voters, the follower that asks and the old leader are no quorum."""
    with scripted(seed, voters=5) as scenario:
        old, reader = scenario.establish_leader("n1"), scenario.add_client()
        follower = scenario.node("n2")
        scenario.add_client().put_all(scenario, "n1", "old")
        scenario.take_lease(old)
        old.pause()
        follower.rate.override(0.01)  # it is slow to give up on its leader
        scenario.connect("n3 n4 n5")
        scenario.until(lambda: any(scenario.node(i).is_leader for i in ("n3", "n4", "n5")))
        scenario.add_client().put_all(scenario, "n3", "new")
        scenario.connect("n1 n2", "n3 n4 n5")
        reader.get("n2", lease=True)
        scenario.run_for(10.0)
        assert follower.raft.leader_id == "n1"
        assert old.raft.lease_valid()  # by the clock from before the pause
        old.resume()  # the request is the first event that it handles
        scenario.run_for(100.0)
        assert reader.response() is None


@SEEDS
def test_attempted_transfer_invalidates_the_lease(seed: int) -> None:
    """Followers vote for the target immediately, however late it campaigns (tikv/raft-rs #234)."""
    with scripted(seed) as scenario:
        old, new, reader = (
            scenario.establish_leader("n1"),
            scenario.node("n2"),
            scenario.add_client(),
        )
        scenario.add_client().put_all(scenario, "n1", "old")
        scenario.until(lambda: old.raft.progress["n2"].match_index == old.raft.last_log_index)
        scenario.take_lease(old)
        new.pause()  # its messages are queued
        old.do(lambda: old.raft.transfer_leadership("n2"))
        scenario.until(lambda: old.raft.transferring_to is None)  # the transfer timed out
        scenario.connect("n2 n3")
        new.resume()
        scenario.add_client().put_all(scenario, "n2", "new")
        assert new.is_leader
        leadership = old.raft._leader
        assert leadership is not None
        rounds = leadership._rounds
        assert rounds.lease_covers(old.raft.now_ticks, old.raft.options.lease_ticks)
        reader.get("n1", lease=True)
        scenario.run_for(100.0)
        assert reader.response() is None
