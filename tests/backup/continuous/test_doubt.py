"""A node whose log no longer has the entries that would show whose history the archive has."""

import random
from itertools import count
from unittest.mock import patch

import pytest

from anchor.backup.locations import LocationError, Problem
from anchor.backup.scheduled.launcher import BackupError
from anchor.fsm import Write
from tests.backup.continuous.histories import copy_of, put, replace, value_at
from tests.backup.continuous.model.run import own_timeline
from tests.backup.continuous.model.world import Process, World


def drop_log(node):
    node.disk.log.install(node.metadata())


def rolled_back(world, size=1):
    """Return a cluster with the index and revision of the newest backup, but another value."""
    put(cluster := world.bootstrap(size), b"common", seconds=15)
    disks = copy_of(cluster)
    put(cluster, b"abandoned")
    assert cluster.nodes[0].process.take_backup()
    put(cluster := replace(cluster, disks), b"new", seconds=0)
    return cluster


def write_other_key(cluster):
    """Advance the log, and keep the value that only a backup of this history has."""
    cluster.execute(Write(b"other", b""))


def fail_at(node, number):
    """Fail one access to the location. Each write counts before and after it takes effect."""
    numbers = count()

    def maybe_fail(_rate=1.0):
        if next(numbers) == number:
            raise LocationError(Problem.DOWN, "the location", "it fails")

    node.mount._maybe_fail = maybe_fail
    return numbers


@pytest.mark.system
@pytest.mark.parametrize("is_restarted", [False, True], ids=["retry", "restart"])
@pytest.mark.parametrize("first_job", ["step", "take_backup"])
def test_no_failure_makes_a_node_continue_a_doubtful_backup(tmp_path, first_job, is_restarted):
    for number in count():
        (directory := tmp_path / str(number)).mkdir()
        with (world := World(directory, random.Random(1))).patched():
            (node,) = (cluster := rolled_back(world)).nodes
            drop_log(node)
            write_other_key(cluster)
            accesses = fail_at(node, number)
            getattr(node.process, first_job)()
            has_failed = next(accesses) > number
            del node.mount._maybe_fail
            if is_restarted:
                node.process = Process(node)
            write_other_key(cluster)
            world.sleep(20)
            status = node.process.archiver.status()
            assert (status["timeline"], status["lag_seconds"]) == (1, 0), number
            assert value_at(world) == b"new", number
        if not has_failed:
            break
    assert number > 6


def test_digest_shows_that_the_backup_of_the_last_entry_is_from_another_history(world):
    drop_log((cluster := rolled_back(world)).nodes[0])
    world.sleep(30)
    assert value_at(world) == b"new"
    write_other_key(cluster)
    world.sleep(8)
    assert value_at(world) == b"new"


def test_node_in_doubt_takes_no_backup_until_it_may_record_the_gap(world):
    cluster = rolled_back(world, 3)
    for node in cluster.nodes:
        drop_log(node)
    write_other_key(cluster)
    archiver = (node := cluster.nodes[0]).process.archiver
    with pytest.raises(BackupError, match="its turn to record a gap"):
        archiver.prepare_backup(node.process.machine.applied_index)
    world.sleep(20)
    assert (archiver.status()["waiting_for"], value_at(world)) == (None, b"new")


@pytest.mark.costly
@pytest.mark.parametrize("backup_seconds", [0, 30])
def test_node_in_doubt_joins_the_timeline_that_a_peer_has_started(world, backup_seconds):
    cluster = rolled_back(world, 3)
    doubting = cluster.nodes[0]
    write_other_key(cluster)
    drop_log(doubting)
    with patch.object(Process, "take_backup"):
        world.sleep(backup_seconds)
    world.sleep(40)
    assert {node.process.archiver.status()["timeline"] for node in cluster.nodes} == {2}
    assert len([*world.path.glob(f"gaps/{cluster.id[:8]}/*")]) == 1
    assert value_at(world) == b"new"


def test_node_in_doubt_records_no_gap_in_a_timeline_that_a_dead_peer_has_left(world):
    cluster = rolled_back(world, 3)
    starter, *others = cluster.nodes
    write_other_key(cluster)
    for node in others:
        drop_log(node)
        node.process.step()
    starter.process.step()
    assert starter.process.archiver.status()["timeline"] == 2
    starter.process = None
    world.sleep(60)
    assert len([*world.path.glob(f"gaps/{cluster.id[:8]}/*")]) == 1
    assert value_at(world, own_cluster=own_timeline(cluster)) == b"new"


def test_higher_revision_at_the_head_shows_another_history_without_the_log(world):
    put(cluster := world.bootstrap(1), b"common", seconds=15)
    disks = copy_of(cluster)
    put(cluster, b"abandoned")
    (node,) = (cluster := replace(cluster, disks)).nodes
    cluster.elect()
    drop_log(node)
    world.sleep(20)
    assert (node.process.archiver.status()["timeline"], value_at(world)) == (2, b"common")
    assert value_at(world, cluster_id=f"{cluster.id}_1") == b"abandoned"


def test_backup_with_which_a_clone_closes_its_gap_is_not_continued(world):
    original = world.bootstrap(1)
    clone = world.add(original.id, copy_of(original), original.family)
    put(original, b"original", seconds=0)
    put(clone, b"clone", seconds=0)
    drop_log(clone.nodes[0])
    for cluster in (original, clone):  # the original records the first gap, and the clone sees it
        cluster.nodes[0].process.archiver.step()
    assert original.nodes[0].process.take_backup()
    write_other_key(clone)
    world.sleep(60)
    restored = [value_at(world, own_cluster=own_timeline(each)) for each in (original, clone)]
    assert restored == [b"original", b"clone"]


def test_idle_node_without_a_log_restarts_without_a_gap_or_a_new_timeline(world):
    put(cluster := world.bootstrap(1), b"archived", seconds=15)
    put(cluster, b"last", seconds=0)
    drop_log(node := cluster.nodes[0])
    world.sleep(20)
    events = [*world.events]
    node.process = Process(node)
    world.sleep(20)
    assert (world.events, node.process.archiver.status()["timeline"]) == (events, 1)
    assert value_at(world) == b"last"


def test_snapshot_from_before_the_gap_is_not_put_among_the_doubtful_segments(world):
    (node,) = (cluster := rolled_back(world)).nodes
    index = node.process.machine.applied_index
    write_other_key(cluster)
    drop_log(node)
    archiver = node.process.archiver
    assert [archiver.prepare_backup(each) for each in (index, index + 1)] == ["", cluster.id]


def outlast_the_log(cluster):
    """Let the location fail until no node has the entries that it lacks."""
    for node in cluster.nodes:
        node.mount.failure_rate = 4.0
    for _ in range(40):
        put(cluster, b"unarchived", seconds=1)
    for node in cluster.nodes:
        node.compact()
        node.mount.failure_rate = 0.0


def test_node_records_no_gap_while_a_peer_takes_the_first_backup_of_a_newer_timeline(world):
    put(cluster := rolled_back(world, 3), b"second timeline", seconds=30)
    outlast_the_log(cluster)
    cluster.nodes[0].process = Process(cluster.nodes[0])
    with patch.object(Process, "take_backup"):
        world.sleep(20)
    put(cluster, b"last", seconds=60)
    assert value_at(world) == b"last"


def test_backup_that_closes_a_confirmed_gap_causes_no_doubt(world):
    cluster = rolled_back(world, 3)
    with patch.object(Process, "take_backup"):
        world.sleep(10)
    assert cluster.nodes[0].process.take_backup()
    outlast_the_log(cluster)
    cluster.nodes[0].process = None
    put(cluster, b"last", seconds=120)
    assert {node.process.archiver.status()["timeline"] for node in cluster.current} == {2}
    assert value_at(world) == b"last"
