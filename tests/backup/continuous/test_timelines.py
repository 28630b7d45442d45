"""Histories that reuse log indexes, locations that are replaced, and what listings cost."""

from types import SimpleNamespace

import pytest

from anchor.backup.continuous import timeline
from anchor.backup.locations import Problem
from anchor.backup.replay import LATEST, Target
from anchor.backup.replay.catalog import AmbiguousError
from anchor.backup.scheduled.scheduler import REMOTE_LIST_INTERVAL_SECONDS
from anchor.raft import EntryKind
from tests.backup.continuous import harness
from tests.backup.continuous.histories import ago, copy_of, put, replace, value_at
from tests.backup.continuous.model.run import Run, own_timeline

DAY_SECONDS = 86_400


def status_of(cluster):
    return cluster.nodes[0].process.archiver.status()


@pytest.mark.parametrize("writes", [1, 3, 9], ids=["behind", "level", "ahead"])
def test_rolled_back_node_starts_a_timeline(world, writes):
    cluster = world.bootstrap(1)
    put(cluster, b"common")
    disks = copy_of(cluster)
    put(cluster, b"a", b"b", b"abandoned", seconds=15)
    abandoned = ago(world, 12)
    cluster = replace(cluster, disks)
    put(cluster, *[b"new"] * writes, seconds=20)
    assert (status_of(cluster)["timeline"], status_of(cluster)["lag_seconds"]) == (2, 0)
    assert sum("recovered or rolled back" in each for each in world.events) == 1
    assert (value_at(world), value_at(world, abandoned)) == (b"new", b"abandoned")
    assert value_at(world, cluster_id=f"{cluster.id[:8]}_1") == b"abandoned"


def test_revision_of_two_timelines_needs_a_choice_unless_the_cluster_runs(world):
    cluster = world.bootstrap(1)
    put(cluster, b"common")
    disks = copy_of(cluster)
    put(cluster, b"abandoned")
    put(cluster := replace(cluster, disks), b"new")
    with pytest.raises(AmbiguousError, match=r"2 timelines; .*: \w{8}_1, \w{8}_2"):
        value_at(world, Target(3))
    assert value_at(world, Target(3), own_cluster=own_timeline(cluster)) == b"new"


def test_histories_that_differ_only_in_an_entry_without_a_time(world):
    cluster = world.bootstrap(1)
    put(cluster, b"common")
    disks = copy_of(cluster)
    cluster.append(EntryKind.NOOP, b"", 1)
    world.sleep(65)
    cluster = replace(cluster, disks)
    cluster.append(EntryKind.NOOP, b"", 2)
    put(cluster, b"new")
    assert value_at(world) == b"new"


def test_recovered_pair_does_not_continue_what_the_other_pair_wrote_alone(world):
    cluster = world.bootstrap(4)
    put(cluster, b"common")
    for node in cluster.nodes[2:]:
        node.is_isolated = True
    put(cluster, b"lost")
    Run(world).recover(cluster)
    put(world.clusters[0], *[b"%d" % number for number in range(40)], seconds=20)
    assert value_at(world) == b"39"


def test_copy_that_runs_beside_the_original_gets_a_timeline_of_its_own(world):
    original = world.bootstrap(1)
    put(original, b"common")
    clone = world.add(original.id, copy_of(original), original.family)
    for _ in range(5):
        put(clone, b"clone")
        put(original, b"original")
    timelines = [status_of(each)["timeline"] for each in (original, clone)]
    assert sorted(timelines) == [1, 2]
    restored = [value_at(world, cluster_id=f"{clone.id}_{number}") for number in timelines]
    assert restored == [b"original", b"clone"]


@pytest.mark.parametrize("size", [1, 3])
def test_idle_cluster_can_be_restored_to_a_recent_time(world, size):
    cluster = world.bootstrap(size)
    put(cluster, b"old", seconds=35)
    for _ in range(12):
        assert value_at(world, ago(world, 20)) == b"old"
        world.sleep(1)


def test_quiet_production_is_not_mistaken_for_staging(world):
    put(production := world.bootstrap(1), b"production", seconds=100)
    put(world.bootstrap(1), b"staging", seconds=30)
    for target in (LATEST, ago(world, 20)):
        with pytest.raises(AmbiguousError) as caught:
            value_at(world, target)
        assert len(caught.value.rows) == 2
        assert value_at(world, target, own_cluster=production.id) == b"production"


def test_revert_does_not_fall_back_to_an_unrelated_cluster(world):
    put(production := world.bootstrap(1), b"production")
    put(world.bootstrap(1), *[b"staging"] * 9)
    with pytest.raises(AmbiguousError):
        value_at(world, Target(8), own_cluster=production.id)


@pytest.mark.parametrize("has_ended", [False, True])
def test_restored_cluster_supersedes_its_original_only_if_that_has_ended(world, has_ended):
    """The original's marker is older than the copy in both cases, so the restore has to wait."""
    put(original := world.bootstrap(1), b"original")
    run = Run(world)
    run.restore(original, is_beside=not has_ended)
    put(world.clusters[-1], b"copy", seconds=3)
    if has_ended:
        assert value_at(world) == b"copy"
    else:
        with pytest.raises(AmbiguousError):
            value_at(world)


def test_archive_continues_without_a_gap_when_the_mount_returns(world):
    cluster = world.bootstrap(1)
    put(cluster, b"before", seconds=15)
    (node,) = cluster.nodes
    node.disk.has_seen_backups = True
    Run(world).unmount(cluster)
    put(cluster, b"meanwhile", seconds=15)
    node.compact()
    assert "backup confirm" in status_of(cluster)["waiting_for"]
    assert not [*node.mount.path.iterdir()]
    node.mount.path = world.path
    world.sleep(3)
    assert (status_of(cluster)["lag_seconds"], value_at(world)) == (0, b"meanwhile")
    assert len([*world.path.glob("gaps/*/*")]) == 1


@pytest.mark.system
@pytest.mark.parametrize(("writes", "limit"), [(0, 2000), (1, 5000)], ids=["idle", "busy"])
def test_three_nodes_stay_within_the_daily_listings_of_the_manual(
    tmp_path, monkeypatch, writes, limit
):
    with harness.Cluster(tmp_path, 3, address="s3://bucket") as cluster:
        monkeypatch.setattr(timeline, "time", SimpleNamespace(time=cluster.clock))
        cluster.start()

        def listings_after(seconds):
            for _ in range(seconds):
                cluster.write(writes)
                cluster.now += 0.8
                assert cluster.run(0.2) < 7
            return sum(node.storage.listings for node in cluster.members)

        before = listings_after(30)
        of_archivers = (listings_after(900) - before) * DAY_SECONDS / 900
    of_schedulers = 3 * DAY_SECONDS / REMOTE_LIST_INTERVAL_SECONDS
    assert 0 < of_archivers + of_schedulers <= 1750 < limit


def test_nodes_without_a_quorum_list_the_location_only_once_a_minute(tmp_path):
    with harness.Cluster(tmp_path, 3, address="s3://bucket") as cluster:
        cluster.start()
        for node in cluster.members:
            node.is_connected, node.storage.listings = False, 0
        cluster.run(100)
        assert max(node.storage.listings for node in cluster.members) <= 6


def test_a_bucket_that_rejects_writes_is_listed_only_once_a_minute(tmp_path):
    with harness.Cluster(tmp_path, 1, address="s3://bucket") as cluster:
        cluster.start()
        (node,) = cluster.members
        node.storage.failing, node.storage.problem = {"create", "segments"}, Problem.DENIED
        cluster.write(1)
        cluster.run(70)
        node.storage.listings = 0
        cluster.run(120)
        assert 0 < node.storage.listings <= 8
        node.storage.failing.clear()
        cluster.run(65)
        assert (node.archiver.failure, node.archiver.lag_seconds) == ("", 0)


def test_revision_from_before_the_new_timeline_began_is_not_taken_from_the_old_one(world):
    cluster = world.bootstrap(1)
    put(cluster, b"common")
    disks = copy_of(cluster)
    put(cluster, *[b"abandoned"] * 9)
    put(replace(cluster, disks), *[b"new"] * 5)
    assert value_at(world, Target(2)) == b"common"
    with pytest.raises(AmbiguousError):
        value_at(world, Target(4))


def on_second_timeline(world):
    put(cluster := world.bootstrap(3), b"common", seconds=15)
    disks = copy_of(cluster)
    put(cluster, b"abandoned", seconds=15)
    put(cluster := replace(cluster, disks), b"new", seconds=60)
    return cluster


def timelines_of(cluster):
    return {node.process.archiver.status()["timeline"] for node in cluster.current}


def test_node_that_returns_by_a_snapshot_records_no_gap_although_the_uploader_is_dead(world):
    cluster = on_second_timeline(world)
    uploader, returning, _ = cluster.nodes
    gaps = {*world.path.glob("gaps/*/*")}
    returning.is_isolated = True
    put(cluster, *[b"old"] * 40)
    put(cluster, b"last", seconds=14)
    for node in cluster.current:
        node.compact()
    uploader.process, returning.is_isolated = None, False
    cluster.catch_up()
    cluster.elect()
    world.sleep(120)
    assert {*world.path.glob("gaps/*/*")} == gaps
    assert (timelines_of(cluster), value_at(world)) == ({2}, b"last")


def test_nodes_join_a_timeline_whose_first_node_has_died(world):
    cluster = on_second_timeline(world)
    starter, *others = cluster.nodes
    for node in others:
        node.mount.failure_rate = 4.0
    archiver = starter.process.archiver
    archiver.timeline._replace(archiver.timeline_id, 3)  # as it does when it is in doubt
    assert archiver._start_over()
    put(cluster, b"first", seconds=12)
    starter.process = None
    for node in others:
        node.mount.failure_rate = 0.0
    put(cluster, b"last", seconds=60)
    assert (timelines_of(cluster), value_at(world)) == ({3}, b"last")
