"""Failing storage, gaps, and locations that lose their content."""

import shutil

import pytest

from anchor.backup.continuous.comparison import FINGERPRINT_ENTRIES
from tests.backup.continuous.harness import Cluster

LARGE = b"x" * 100_000


def backups(node):
    return len(node.storage.contents("anchor-"))


def is_healthy(node):
    status = node.status
    return (status["lag_seconds"], status["waiting_for"], status["failure"]) == (0, None, None)


@pytest.mark.system
@pytest.mark.parametrize("failing", [{"create"}, {"create", "list"}], ids=["full", "down"])
def test_outage_is_reported_once_and_loses_nothing(three, failing):
    for node in three.members:
        node.storage.failing = failing
    three.run(40, writes=True)
    for node in three.members:
        node.compact()
        assert node.first_index <= 3
        assert "is behind: cannot" in node.status["failure"]
        assert node.status["lag_seconds"] > 39
        node.storage.failing = set()
        node.messages.clear()
    three.run(8)
    assert three.is_archived_after()
    for node in three.members:
        assert is_healthy(node)
        assert (len(node.warnings), len(node.messages)) == (1, 1)
        assert node.messages[0].endswith("has caught up")
        node.compact()
        assert node.first_index > three.index - FINGERPRINT_ENTRIES - 2


def test_slow_storage_is_reported(one):
    (node,) = one.members
    one.write()
    for _ in range(40):  # an upload is in progress
        one.now += 1
        node.archiver.poll()
    assert len(node.warnings) == 1
    assert "do not keep up" in node.status["failure"]
    one.run(1)
    assert is_healthy(node)


def test_segments_shrink_while_uploads_fail(one):
    (node,) = one.members
    one.run(3, writes=True)
    uploaded = len(node.uploads)
    node.storage.failing = {"segments"}
    one.write(9, LARGE)
    one.run(12)
    node.storage.failing = set()
    one.run(7)
    assert one.is_archived_after()
    large = [
        each for each in node.storage.segments()[uploaded:] if len(each.entries[-1].payload) > 1000
    ]
    assert len(large) > 3


@pytest.mark.parametrize("limit", ["size", "free space"])
def test_log_is_held_within_a_bound_and_a_backup_closes_the_gap(one, monkeypatch, limit):
    (node,) = one.members
    if limit == "free space":
        node.archiver._host.snapshot_bytes = 1 << 30
        monkeypatch.setattr(node.directory, "spare_bytes", lambda: 8 << 20)
    node.storage.failing = {"create", "list"}
    one.write(9, LARGE)
    node.compact()
    assert node.first_index <= 3
    one.write(3, LARGE)
    one.run(5)
    node.compact()
    assert node.first_index > 10

    node.storage.failing, node.takes_backups, gap_index = set(), False, one.index
    one.run(6)
    assert node.storage.gap_reasons()[1:] == ["the log no longer had the entries"]
    assert node.status["waiting_for"] == "a full backup"
    assert node.status["lag_seconds"] > 10
    assert "no full backup precedes them" in node.status["failure"]
    assert not any("has caught up" in message for message in node.messages)
    assert node.archiver.recorded_gaps == 1
    node.restart()  # the location alone shows that a backup is missing
    node.takes_backups = True
    one.run(3, writes=True)
    one.run(3)
    assert one.is_archived_after(gap_index)
    assert backups(node) == 2
    assert is_healthy(node)
    assert len(node.warnings) == 2


def test_node_without_the_entries_leaves_them_to_the_others(three):
    first, second, _ = three.members
    three.write(20)
    first.compact(with_hold=False)
    three.run(20)
    assert three.is_archived_after()
    assert second.uploads
    assert len(first.storage.gap_reasons()) == 1
    assert is_healthy(first)


def test_one_gap_is_recorded_if_no_node_has_the_entries(three):
    three.write(20)
    for node in three.members:
        node.compact(with_hold=False)
    three.run(20)
    assert [node.archiver.recorded_gaps for node in three.members] == [1, 0, 0]
    assert backups(three.members[0]) == 2
    assert all(map(is_healthy, three.members))


def test_recorded_gap_is_filled_by_a_node_that_has_the_entries(three):
    first, *others = three.members
    for node in others:
        node.storage.failing = {"create", "list"}
    three.write(20)
    first.compact(with_hold=False)
    three.run(10)
    three.run(5, writes=True)
    assert first.archiver.recorded_gaps == 1
    for node in others:
        node.storage.failing = set()
    three.run(10)
    assert three.is_archived_after()


def test_another_node_closes_the_gap_of_one_that_died(tmp_path):
    with Cluster(tmp_path, 3) as cluster:
        first, second, third = cluster.members
        first.takes_backups = False
        cluster.start()
        assert third.status["waiting_for"] == "a full backup"
        first.is_running = False
        cluster.run(3)
        assert (len(second.storage.created), third.storage.created) == (1, [])
        assert is_healthy(third)


@pytest.mark.costly
@pytest.mark.parametrize("writes", [False, True], ids=["idle", "busy"])
@pytest.mark.parametrize("pattern", ["*", "segments", "anchor-*"])
def test_removed_objects_are_noticed(one, pattern, writes):
    (node,) = one.members
    one.run(5, writes=True)
    one.run(3)
    node.compact()
    for path in node.storage.path.glob(pattern):
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    one.run(14, writes=writes)
    one.run(3)
    *_, newest = sorted(node.storage.contents("anchor-"), key=index_in)
    assert index_in(newest) > 2
    assert one.is_archived_after(index_in(newest))
    assert is_healthy(node)
    assert sum("has a gap" in each for each in node.warnings) == (pattern != "anchor-*")
    assert ("location" in node.failures.current) == (pattern != "segments")


def index_in(backup_name):
    return int(backup_name.partition("@")[2].partition("-")[0])


def test_location_that_was_replaced_by_an_older_copy_is_refilled(one):
    (node,) = one.members
    one.run(10, writes=True)
    node.storage.delete(*node.uploads[-2:])
    one.run(13)
    assert one.is_archived_after()
    assert node.warnings == []


@pytest.mark.costly
@pytest.mark.parametrize("expired", ["anchor- segments/", "segments/", "anchor- gaps/ segments/"])
def test_retention_and_lifecycle_rules_are_not_mistaken_for_a_loss(one, expired):
    (node,) = one.members
    one.run(10, writes=True)
    one.run(3)
    old = [name for prefix in expired.split() for name in node.storage.contents(prefix)]
    node.take_backup()
    one.run(11)
    node.compact()
    node.storage.delete(*old)
    node.restart()
    one.run(40)
    assert one.archived() == set()
    assert is_healthy(node)
    assert node.warnings == []


def test_segments_leave_the_reserve_of_the_data_disk_free(one):
    (node,) = one.members
    node.directory.reserve_bytes = lambda: 1 << 60
    one.run(5, writes=True)
    assert "on the disk that also holds the node's data" in node.status["failure"]
    assert node.uploads == []


def test_storage_that_refuses_overwrites_gets_every_change(one):
    (node,) = one.members
    node.storage.failing = {"overwrite"}
    assert one.run(25, writes=True) < 5
    one.run(15)
    assert (one.is_archived_after(), is_healthy(node), node.warnings) == (True, True, [])
