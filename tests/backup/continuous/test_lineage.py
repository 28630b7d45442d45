"""Which history a restore uses after clones, rollbacks and wrong clocks, and when it asks."""

import json
import re
from datetime import datetime

import pytest

from anchor.backup.locations import LocationError, Problem, open_location
from anchor.backup.replay import LATEST, Archive, Target
from anchor.backup.replay.catalog import AmbiguousError
from anchor.backup.replay.history import read_log
from anchor.backup.timelines import Marker, list_extents
from tests.backup.continuous.histories import ago, copy_of, put, replace, value_at
from tests.backup.continuous.model.run import Run, own_timeline

SKEWS_SECONDS = [-86_400, -30, 0, 3600]


def offered(world, target=LATEST, **options):
    """Return the value that each option of the question restores, or None if it has no option."""
    with pytest.raises(AmbiguousError) as caught:
        value_at(world, target, **options)
    values = []
    for *_, option in caught.value.rows:
        flag, _, value = option.partition(" ")
        values.append(value_at(world, cluster_id=value) if flag == "--cluster-id" else None)
    return values


def rolled_back(world, *values):
    """Return a cluster that has written each value in a timeline of its own."""
    put(cluster := world.bootstrap(1), b"common")
    for position, value in enumerate(values):
        disks = copy_of(cluster)
        put(cluster, value, seconds=20)
        if position + 1 < len(values):
            cluster = replace(cluster, disks)
    return cluster


def cloned(world):
    put(original := world.bootstrap(1), b"common", seconds=20)
    clone = world.add(original.id, copy_of(original), original.family)
    put(original, b"original")
    put(clone, *[b"clone"] * 9, seconds=30)
    return original, clone


def as_release_0_4(world):
    for path in world.path.glob("timelines/*"):
        fields = json.loads(path.read_bytes())
        del fields["others"]
        path.write_text(json.dumps(fields))


@pytest.mark.costly
@pytest.mark.parametrize("skew_seconds", SKEWS_SECONDS)
def test_clone_and_original_each_read_their_own_history(world, skew_seconds):
    put(original := world.bootstrap(1), b"common", seconds=20)
    world.skew_seconds = skew_seconds
    clone = world.add(original.id, copy_of(original), original.family)
    put(original, b"original")
    put(clone, b"clone", seconds=30)
    assert offered(world) == [b"original", b"clone"]
    for cluster, value in ((original, b"original"), (clone, b"clone")):
        for target in (LATEST, ago(world, 15 - cluster.skew_seconds)):
            for selected in ("", cluster.id):
                own = own_timeline(cluster)
                assert value_at(world, target, own_cluster=own, cluster_id=selected) == value


def test_revision_that_only_the_clone_has_is_not_written_into_the_original(world):
    original, clone = cloned(world)
    assert offered(world, Target(8), own_cluster=own_timeline(original)) == [b"original", b"clone"]
    assert offered(world, Target(8), own_cluster=original.id) == [b"original", b"clone"]
    assert value_at(world, Target(2), own_cluster=own_timeline(clone)) == b"common"


@pytest.mark.costly
@pytest.mark.parametrize("size", [1, 3])
def test_idle_original_and_its_clone_keep_one_timeline_each(world, size):
    put(original := world.bootstrap(size), b"original", seconds=20)
    clone = world.add(original.id, copy_of(original), original.family)
    for _ in range(5):
        put(clone, b"clone", seconds=30)
    assert sorted(offered(world)) == [b"clone", b"original"]
    assert value_at(world, own_cluster=own_timeline(original)) == b"original"


def test_original_that_restarts_does_not_continue_the_timeline_of_an_idle_clone(world):
    original, clone = cloned(world)
    for _ in range(3):
        put(original, *[b"original"] * 20)
    original.nodes[0].compact()
    Run(world).restart_all(original)
    world.sleep(30)
    assert own_timeline(clone) == f"{clone.id}_2"
    assert value_at(world, cluster_id=f"{clone.id}_2") == b"clone"
    assert value_at(world, own_cluster=own_timeline(original)) == b"original"


def test_rollback_is_noticed_by_its_revision_if_the_marker_has_no_fingerprint(world):
    put(cluster := world.bootstrap(1), b"common")
    disks = copy_of(cluster)
    back_up(cluster, b"abandoned")
    for path in world.path.glob("segments/*/*/*/*"):
        path.unlink()
    for path in world.path.glob("timelines/*"):
        path.write_bytes(Marker.decode(path.read_bytes())._replace(fingerprint="").encode())
    replace(cluster, disks).elect()
    world.sleep(20)
    assert value_at(world) == b"common"


def test_clone_remains_a_question_after_both_have_stopped(world):
    original, clone = cloned(world)
    world.clusters.remove(original)
    disks = copy_of(clone)
    put(clone, b"clone", seconds=60)
    put(replace(clone, disks), b"rolled back", seconds=20)
    assert offered(world) == [b"original", b"clone", b"rolled back"]


@pytest.mark.costly
@pytest.mark.parametrize("skew_seconds", SKEWS_SECONDS)
def test_second_rollback_is_the_latest_whatever_its_clock(world, skew_seconds):
    cluster = rolled_back(world, b"first", b"second")
    disks = copy_of(cluster)
    put(cluster, b"second", seconds=20)
    world.skew_seconds = skew_seconds
    put(replace(cluster, disks), b"third", seconds=20)
    assert value_at(world) == b"third"
    if skew_seconds == -30:
        assert offered(world, ago(world, 35)) == [b"second", b"third"]
    as_release_0_4(world)
    assert (offered(world)[-1] if skew_seconds else value_at(world)) == b"third"


@pytest.mark.costly
@pytest.mark.parametrize("is_beside", [False, True])
@pytest.mark.parametrize("skew_seconds", SKEWS_SECONDS)
def test_restored_cluster_replaces_a_stopped_parent_whatever_its_clock(
    world, skew_seconds, is_beside
):
    put(parent := world.bootstrap(1), b"parent")
    world.skew_seconds = skew_seconds
    Run(world).restore(parent, is_beside)
    put(child := world.clusters[-1], b"child", seconds=4)
    if is_beside:
        assert offered(world) == [b"parent", b"child"]
    else:
        assert value_at(world) == b"child"
    catalogs = Archive(open_location(world.path)).all_catalogs
    assert [each.cluster for each in catalogs] == [parent.id[:8], child.id[:8]]


@pytest.mark.parametrize("patterns", [["anchor-*_2-*"], ["anchor-*_2-*", "segments/*_2/*/*/*"]])
def test_abandoned_timeline_does_not_stand_in_for_one_without_backups(world, patterns):
    cluster = rolled_back(world, b"abandoned", b"current")
    world.clusters.clear()
    for pattern in patterns:
        for path in world.path.glob(pattern):
            path.unlink()
    for target in (LATEST, ago(world, 5)):
        assert offered(world, target) == [b"abandoned", None]
    assert offered(world, own_cluster=own_timeline(cluster)) == [b"abandoned", None]
    assert len(Archive(open_location(world.path)).relevant) == 2


def test_replaced_timeline_may_be_deleted(world):
    rolled_back(world, b"abandoned", b"current")
    for path in [*world.path.glob("anchor-*"), *world.path.glob("segments/*/*/*/*")]:
        if "_2" not in str(path.relative_to(world.path)):
            path.unlink()
    assert value_at(world) == b"current"
    assert len(Archive(open_location(world.path)).relevant) == 1


def test_log_does_not_end_silently_with_an_abandoned_timeline(world):
    rolled_back(world, b"abandoned", b"current")
    with pytest.raises(AmbiguousError, match=r"the range from .* may mean 2 timelines"):
        next(read_log(Archive(open_location(world.path)), (b"", None), ago(world, 30)))


def test_private_objects_of_another_cluster_do_not_stop_a_new_timeline(world, monkeypatch):
    rolled_back(world, b"abandoned", b"current")
    location = open_location(world.path)
    read = location.read

    def deny(name):
        if "_2" in name:
            raise LocationError(Problem.DENIED, name, "it is private")
        return read(name)

    monkeypatch.setattr(location, "read", deny)
    assert [*Marker(others=list_extents(location)).extents()] == [world.clusters[0].id[:8]]


# --------------------------------------------------------------------- ordinary backups


def back_up(cluster, *values):
    put(cluster, *values)
    cluster.leader.process.take_backup()


def offered_points(world):
    """Return the value that each ``--to`` of the question restores."""
    with pytest.raises(AmbiguousError, match="may mean 2 states") as caught:
        value_at(world)
    points = [re.fullmatch("--to (.*)", row[-1])[1] for row in caught.value.rows]
    targets = [
        Target(int(each))
        if each.isdigit()
        else Target(time_us=int(datetime.fromisoformat(each).timestamp()) * 10**6)
        for each in points
    ]
    return {value_at(world, each) for each in targets}


@pytest.mark.parametrize("skew_seconds", SKEWS_SECONDS)
def test_ordinary_backups_do_not_show_that_the_parent_has_stopped(world, skew_seconds):
    world.is_continuous = False
    back_up(parent := world.bootstrap(1), b"parent")
    world.skew_seconds = skew_seconds
    Run(world).restore(parent, is_beside=True)
    back_up(world.clusters[-1], b"child")
    assert sorted(offered(world)) == [b"child", b"parent"]


@pytest.mark.parametrize("fault", ["clone", "clock"])
def test_ordinary_backups_that_do_not_continue_each_other_need_a_choice(world, fault):
    world.is_continuous = False
    back_up(cluster := world.bootstrap(1), b"common")
    other = world.add(cluster.id, copy_of(cluster), cluster.family)
    back_up(cluster, b"a", b"one")
    if fault == "clock":
        other, cluster.skew_seconds = cluster, -3600
    back_up(other, b"other")
    assert offered_points(world) == {b"one", b"other"}


@pytest.mark.parametrize("writes", [1, 9], ids=["behind", "ahead"])
def test_abandoned_backup_with_a_future_date_is_not_the_latest(world, writes):
    world.is_continuous = False
    back_up(cluster := world.bootstrap(1), b"common")
    disks, cluster.skew_seconds = copy_of(cluster), 3600
    back_up(cluster, *[b"abandoned"] * writes)
    back_up(replace(cluster, disks), b"a", b"current")
    assert offered_points(world) == {b"abandoned", b"current"}


def test_future_dates_need_no_choice_if_all_backups_have_them(world):
    world.is_continuous, world.skew_seconds = False, 3600
    back_up(cluster := world.bootstrap(1), b"old")
    back_up(cluster, b"new")
    assert value_at(world) == b"new"


def test_clone_with_a_longer_log_is_noticed_by_its_lower_revision(world):
    world.is_continuous = False
    back_up(cluster := world.bootstrap(1), b"common")
    clone = world.add(cluster.id, copy_of(cluster), cluster.family)
    back_up(cluster, b"a", b"b", b"original")
    for _ in range(9):
        clone.elect()
    back_up(clone, b"clone")
    assert offered_points(world) == {b"original", b"clone"}


def test_segments_do_not_hide_a_later_backup_of_a_slow_clock(world):
    put(cluster := world.bootstrap(1), b"common", seconds=100)
    put(cluster, b"archived")
    world.is_continuous, world.skew_seconds = False, -60
    back_up(replace(cluster, copy_of(cluster)), b"later")
    assert offered_points(world) == {b"archived", b"later"}


@pytest.mark.parametrize("values", [[], [b"on again"]])
def test_switching_continuous_backup_off_and_on_needs_no_choice(world, values):
    put(cluster := world.bootstrap(1), b"on")
    world.is_continuous = False
    back_up(cluster := replace(cluster, copy_of(cluster)), b"off")
    assert value_at(world) == b"off"
    world.sleep(8)
    world.is_continuous = True
    put(cluster := replace(cluster, copy_of(cluster)), *values, seconds=20)
    cluster.elect()
    world.sleep(20)
    assert value_at(world) == [b"off", *values][-1]


@pytest.mark.parametrize("has_stranger", [False, True])
def test_restored_cluster_reverts_to_an_ordinary_backup_from_before_its_start(world, has_stranger):
    world.is_continuous = False
    back_up(parent := world.bootstrap(1), b"parent")
    if has_stranger:
        back_up(world.bootstrap(1), b"stranger")
    world.sleep(60)
    before = ago(world, 30)
    Run(world).restore(parent, is_beside=False)
    back_up(child := world.clusters[-1], b"child")
    if has_stranger:
        assert b"parent" in offered(world, before, own_cluster=child.id)
    else:
        assert value_at(world, before, own_cluster=child.id) == b"parent"
