"""Which state a revision or a time means."""

import random

import pytest

from anchor.backup.replay import Archive, ArchiveError, Target, state_at
from anchor.backup.replay.choice_worker import choice_problem
from anchor.backup.timelines import Marker, marker_name
from anchor.fsm import BumpRevision, Write
from anchor.fsm.encoding.records import APPLIED_KEY
from anchor.fsm.mvcc.revision_times import RevisionTimes
from tests.support.backup.replay_archives import Archived, alter, at, value_at
from tests.support.fsm.random_log import KEYS, START_SECONDS, backup_records
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled


def content(state):
    """Omit the log position: an election's entry has no time, so it may be included or not."""
    return state.machine.revision, {**backup_records(state.store), APPLIED_KEY: None}


@pytest.mark.system
@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + scaled(1)))
def test_random_points_have_the_state_of_the_cluster(old, seed):
    rng, by_time, by_revision, cuts = random.Random(seed), {}, {}, [old.cut]
    for step in range(150):
        before = old.machine.revision
        old.step(rng, compacts=False)
        by_time[old.now()] = content(old)
        for revision in range(before + 1, old.machine.revision + 1):
            by_revision[revision] = [old.machine.get_as_of(key, revision) for key in KEYS]
        if rng.random() < 0.15 or step == 149:
            old.segment(rng.choice(cuts[-2:]), digest=rng.choice((None, None, b"")))
            cuts.append(old.cut)
        if step % 50 == 30:
            old.backup()
    archive = Archive(old.location)
    for target in rng.sample(sorted(by_time)[:-1], 10):
        with state_at(archive, Target(time_us=target.time_us + rng.choice((0, 99_999)))) as state:
            assert content(state) == by_time[target]
    for revision in rng.sample(sorted(by_revision), 10):
        with state_at(archive, Target(revision)) as state:
            found = [state.machine.get(key) for key in KEYS]
        assert [each and each[:6] for each in found] == [
            each and each[:6] for each in by_revision[revision]
        ]
    assert not archive.unusable


def test_a_time_includes_the_change_of_that_microsecond(old, path):
    old.fill(range(2, 6))
    times = 1, 1.999_999, 2, 3.5, 3.999_999, 4, 5
    assert [value_at(path, at(each)) for each in times] == [None, None, 2, 3, 3, 4, 5]


@pytest.mark.parametrize("target", [at(0.5), at(5.001), Target(6)])
def test_a_point_outside_gives_the_range(old, path, target):
    old.fill(range(2, 6))
    with pytest.raises(ArchiveError) as caught:
        value_at(path, target)
    assert (
        "is outside the archive, which has revision 1 (2023-11-14T22:13:21.000Z) to "
        "revision 5 (2023-11-14T22:13:25.000Z)"
    ) in str(caught.value)


def test_a_later_backup_extends_the_period_of_an_idle_cluster(old, path):
    old.fill((2, 3))
    old.seconds += 100
    old.backup()
    assert value_at(path, at(50)) == value_at(path, at(103)) == 3


def test_a_revision_that_a_recovery_skipped_is_outside(old, path):
    old.put(2)
    old.execute(BumpRevision(10**12))
    old.execute(Write(b"k", b"3"))
    old.segment()
    assert (value_at(path, Target(2)), value_at(path, Target(10**12 + 1))) == (2, 3)
    with pytest.raises(ArchiveError, match="revision 70 is outside"):
        value_at(path, Target(70))


@pytest.mark.system
@pytest.mark.parametrize(
    "jumps", [(10**8, -(10**8)), (-3600, 3600), (-12, 0), (-12, 12), (-1.5, 0)]
)
def test_times_around_clock_jumps_mean_what_they_mean_in_the_cluster(old, jumps):
    times = []
    for value in range(2, 14):
        old.seconds += {6: jumps[0], 10: jumps[1]}.get(value, 0)
        old.put(value, after_ms=7000 if value % 3 == 0 else 1000)
        times += (old.now().time_us + 250_000,)
        if value % 2:
            old.segment()
    archive, timeline = Archive(old.location), RevisionTimes(old.store, old.seconds * 1000)
    for time_us in times[:-1]:
        if time_us < max(times) and (expected := timeline.revision_at(time_us / 1000)) is not None:
            with state_at(archive, Target(time_us=time_us)) as state:
                assert state.machine.revision == expected
    assert value_at(old.path) == 13
    assert value_at(old.path, Target(7)) == 7


def test_a_gap_separates_two_periods(old, path):
    old.fill((2, 3))
    old.put(4)
    old.put(5)
    old.gap()
    old.backup()
    old.fill((6, 7))
    assert [value_at(path, each) for each in (at(3), at(5), at(5.5), Target(5))] == [3, 5, 5, 5]
    for target in at(3.5), at(4.5), Target(4):
        with pytest.raises(ArchiveError, match=r"is revision 3 .* resumes with revision 5 "):
            value_at(path, target)


def test_the_time_at_which_the_archive_resumes_after_damage_can_be_restored(old, path):
    old.put(2)
    old.seconds += 0.5
    old.backup()
    old.put(3)
    alter(old.segment())
    with pytest.raises(ArchiveError, match=r"resumes with revision 2 \(\S+:22\.500Z"):
        value_at(path, at(2))
    assert value_at(path, at(2.5)) == 2


def test_ordinary_backups_are_points_without_segments(path):
    old, backups = Archived(path), []
    for value in (2, 3, 4):
        old.put(value, after_ms=100_000)
        backups.append(old.backup(continuous=False))
    assert [value_at(path, each) for each in (Target(), at(201), at(250))] == [4, 3, 3]
    with pytest.raises(ArchiveError, match="outside the archive, which has 2023-11-14T22:15:01"):
        value_at(path, at(50))
    alter(backups[-1])
    with pytest.raises(ArchiveError, match=r"damaged.*can be reached is 2023-11-14T22:16:41"):
        value_at(path)
    old.cut = old.position()
    old.put(5)
    old.backup()
    old.fill((6, 7))
    assert [value_at(path, each) for each in (Target(), at(250))] == [7, 3]


def test_successive_clusters_are_chosen_by_the_point(old, path):
    old.fill((2, 3))
    new = Archived(path, "b" * 32, seconds=START_SECONDS + 100)
    new.execute(BumpRevision(10**12))
    new.cut = new.position()
    new.backup()
    new.fill((8, 9))
    targets = Target(), at(2), at(103), Target(3), Target(10**12 + 1)
    assert [value_at(path, each) for each in targets] == [9, 2, 8, 3, 8]
    assert value_at(path, cluster_id="aaa") == 3
    with pytest.raises(ArchiveError, match=r"outside .* cluster aaaaaaaa, .* cluster bbbbbbbb"):
        value_at(path, at(50))


def test_clusters_that_ran_at_the_same_time_need_a_choice(old, path):
    old.fill(range(2, 8))
    other = Archived(path, "b" * 32, seconds=START_SECONDS + 2)
    other.backup()
    other.fill((8, 9))
    for target in Target(), at(4), Target(2):
        with pytest.raises(ArchiveError, match="may mean 2 clusters; choose one with --cluster-id"):
            value_at(path, target)
    assert value_at(path, cluster_id="b" * 32) == 9
    with pytest.raises(ArchiveError, match="has no cluster c, only aaaaaaaa, bbbbbbbb"):
        value_at(path, cluster_id="c")


def test_cluster_whose_older_backups_have_expired_remains_a_candidate(old, path):
    old.fill((2, 3))
    Archived(path, "b" * 32, seconds=START_SECONDS + 100).backup(continuous=False)
    for target in at(2), Target(2):
        with pytest.raises(ArchiveError, match="may mean 2 clusters"):
            value_at(path, target)


@pytest.mark.costly
@pytest.mark.parametrize("continuous", [True, False])
@pytest.mark.parametrize(("seconds", "node_id"), [(-9, "new"), (1, "old"), (100, "new")])
def test_empty_cluster_of_a_node_that_has_joined_is_ignored(
    old, path, continuous, seconds, node_id
):
    old.fill(range(2, 8))
    joined = Archived(path, "b" * 32, seconds=START_SECONDS + seconds)
    joined.backup(continuous=continuous, node_id=node_id)
    assert [value_at(path, each) for each in (Target(), at(4), Target(2))] == [7, 4, 2]
    assert value_at(path, cluster_id="b") is value_at(path, own_cluster="b" * 32) is None
    assert choice_problem(old.location, old.cluster_id) == ""
    assert "not in bbbbbbbb" in choice_problem(old.location, joined.cluster_id)
    joined.fill((8, 9))
    assert "may mean 2 clusters" in choice_problem(old.location, old.cluster_id)


def test_cluster_without_a_backup_is_ignored_unless_it_has_lost_data(old, path):
    old.fill((2, 3))
    old.location.replace(marker_name("b" * 32), Marker(start_revision=1, log_index=3).encode())
    assert value_at(path) == 3
    assert len(Archive(old.location).relevant) == 1
    old.location.replace(marker_name("b" * 32), Marker(start_revision=1, log_index=99).encode())
    assert "may mean 2 clusters" in choice_problem(old.location, old.cluster_id)


def test_cluster_with_an_unreadable_backup_does_not_count_as_empty(old, path):
    old.fill((2, 3))
    Archived(path, "b" * 32).backup(continuous=False, node_id="new").write_bytes(b"damaged")
    assert "may mean 2 clusters" in choice_problem(old.location, old.cluster_id)
