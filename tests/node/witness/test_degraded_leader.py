"""The node's decisions that depend on the holders, with real Raft cores and no processes."""

from types import SimpleNamespace

import pytest

from anchor.node.detectors.failure_detection import FollowerProbe
from anchor.node.monitoring.health import members_out_of_space
from anchor.raft import FreeSpace
from anchor.replica.back_pressure import give_up_leadership
from anchor.transport import ProbeResult
from tests.support.raft.witness_harness import TIMEOUT, WitnessCluster


def test_full_follower_raises_an_alarm_only_while_writes_need_it():
    cluster = WitnessCluster()
    node = SimpleNamespace(raft=cluster["n1"].raft, space=SimpleNamespace(rejects_writes=False))
    cluster.refused.add("n1")
    cluster["n2"].raft.set_free_space(FreeSpace.LOW)
    cluster.run(TIMEOUT)
    assert members_out_of_space(node) == ["n2"]
    cluster.refused.clear()
    cluster.run(2 * TIMEOUT)
    assert members_out_of_space(node) == []


def test_sole_holder_keeps_leading_with_a_slow_disk():
    cluster = WitnessCluster()
    cluster.degrade()
    give_up_leadership(cluster["n1"].raft)
    assert cluster.can_commit("n1")


@pytest.mark.parametrize("result", ProbeResult)
def test_only_a_failed_probe_ends_the_wait_for_a_follower(result):
    cluster, callbacks = WitnessCluster(), []
    transport = SimpleNamespace(
        connected=lambda _: False,
        silent_seconds=lambda _: 0.1,
        probe=lambda _, callback: callbacks.append(callback),
    )
    probe = FollowerProbe(cluster["n1"].raft, transport, 1.0, cluster["n1"].settle)
    cluster.crash("n2")
    probe.poll()
    probe.poll()
    (respond,) = callbacks
    respond(result)
    cluster.deliver()
    has_failed = result in {ProbeResult.FAILED, ProbeResult.NO_NETWORK}
    assert cluster.can_commit("n1") == has_failed
    probe.poll()
    assert len(callbacks) == (1 if has_failed else 2)
