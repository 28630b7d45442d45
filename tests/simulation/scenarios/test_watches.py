"""Watch scenarios: lagging nodes, snapshots and compaction.

Watch events are compared with the committed log throughout. At the end, every watcher must have
received all changes.
"""

from __future__ import annotations

import pytest

from anchor.fsm import Compact, encode_command
from tests.simulation.faults.admin import IgnoredOutcome
from tests.simulation.scenarios.scenario import scripted
from tests.support.scale import scaled

SEEDS = pytest.mark.parametrize("seed", range(scaled(3)))
LARGE = [str(number) * 800 for number in range(3)]  # too large for the leader's log cache


@SEEDS
def test_deposed_leader_sends_no_event_for_an_uncommitted_entry(seed: int) -> None:
    with scripted(seed) as scenario:
        old, watcher = scenario.establish_leader("n1"), scenario.add_watcher()
        watcher.watch_on("n1")
        scenario.add_client().put_all(scenario, "n1", "kept")
        scenario.until(lambda: watcher.revision == 2)
        scenario.connect("n2 n3")
        scenario.add_client().put("n1", "lost")
        scenario.elect("n2")
        scenario.add_client().put_all(scenario, "n2", "instead")
        assert old.raft.last_log_index > old.raft.commit_index
        assert watcher.revision == 2
        scenario.connect_all()
        scenario.until(lambda: watcher.revision >= 3)
        assert scenario.counts["log overwritten"] == 1


@SEEDS
def test_watch_resumed_on_a_lagging_node_waits_for_it(seed: int) -> None:
    """In etcd, members crashed when a snapshot reached such a watch (etcd-io/etcd #9775)."""
    with scripted(seed) as scenario:
        leader, watcher = scenario.establish_leader("n1"), scenario.add_watcher()
        scenario.connect("n1 n2")
        watcher.watch_on("n1")
        writer = scenario.add_client()
        writer.put_all(scenario, "n1", *LARGE)
        scenario.until(lambda: watcher.revision == 4)
        watcher.watch_on("n3")
        leader.compact()
        writer.put_all(scenario, "n1", "d")
        scenario.run_for(100.0)
        assert watcher.revision == 4
        scenario.connect_all()
        scenario.until(lambda: watcher.revision == 5)
        assert scenario.counts["snapshot installed"] == 1


@SEEDS
def test_snapshot_leaves_no_gap_in_watch_events(seed: int) -> None:
    """After a snapshot, an etcd member stopped sending events (etcd-io/etcd #8411)."""
    with scripted(seed) as scenario:
        leader, watcher, writer = (
            scenario.establish_leader("n1"),
            scenario.add_watcher(),
            scenario.add_client(),
        )
        watcher.watch_on("n3")
        writer.put_all(scenario, "n1", "a")
        scenario.until(lambda: watcher.revision == 2)
        scenario.connect("n1 n2")
        writer.put_all(scenario, "n1", *LARGE)
        leader.compact()
        scenario.connect_all()
        scenario.until(lambda: watcher.revision == 5)
        assert scenario.counts["snapshot installed"] == 1
        assert scenario.counts["watch"] == 1


@SEEDS
def test_watcher_that_needs_compacted_revisions_gets_an_error(seed: int) -> None:
    """In etcd, watches silently missed a compacted deletion (etcd-io/etcd #18089)."""
    with scripted(seed) as scenario:
        leader, watcher, writer = (
            scenario.establish_leader("n1"),
            scenario.add_watcher(),
            scenario.add_client(),
        )
        writer.put_all(scenario, "n1", "a", "b", "c")
        leader.write(encode_command(Compact(3)), None, IgnoredOutcome())
        scenario.until(lambda: leader.replica.machine.compacted == 3)
        watcher.watch_on("n1")
        scenario.until(lambda: watcher.revision == 3)
        assert scenario.counts["watch ended: compacted"] == 1
        watcher.watch_on("n1")
        scenario.until(lambda: watcher.revision == 4)
        assert scenario.counts["watch ended: compacted"] == 1
