"""The directory that a restore creates: its data, tokens and revisions."""

from contextlib import closing

import pytest

from anchor.backup.replay import LATEST, Archive, Target, restore_archive
from anchor.backup.replay.access_choice import CHOSEN_FOR, chosen_for
from anchor.backup.timelines import Marker, list_extents, marker_name
from anchor.fsm import ACCESS_PREFIX, BumpRevision, SetAccess, StateMachine, Write, decode_batch
from anchor.fsm.apply.access import read_access_version
from anchor.fsm.encoding.records import ACCESS_VERSION_KEY
from anchor.storage.directory import DataDirectory
from anchor.storage.errors import ForeignDirectoryError
from tests.support.backup.replay_archives import MEMBER, Archived
from tests.support.fsm.random_log import backup_records


@pytest.fixture
def restore(old, tmp_path):
    def run(target, **options):
        archive = Archive(old.location, **options)
        run.result = restore_archive(archive, target, tmp_path / "new", MEMBER)
        run.warnings = archive.warnings
        with closing(DataDirectory.open(tmp_path / "new", "new")) as directory:
            run.records = dict(directory.state.iterate(b""))
            last = directory.log.last_index()
            (run.bump,) = decode_batch(directory.log.entries(last, last, 0)[0].payload).others
            access = {**StateMachine(directory.state).access()}
        choice = access.pop(CHOSEN_FOR, None)
        assert choice == (chosen_for(MEMBER.cluster_id, access) if access else None)
        return set(access)

    return run


def test_the_directory_equals_a_backup_of_that_time(old, restore):
    old.execute(SetAccess(0, ((b"user/ann", b"{}"), (b"~open/old", b"{}"), (b"~logins", b"{}"))))
    old.execute(Write(b"large", bytes(2 << 20)), Write(b"small", b""))
    target, expected = old.now(), backup_records(old.store)
    old.put(9)
    old.segment()
    assert restore(target) == {b"user/ann"}
    differences = {key for key, _ in restore.records.items() ^ expected.items()}
    assert differences == {ACCESS_PREFIX + CHOSEN_FOR, ACCESS_VERSION_KEY}
    with pytest.raises(ForeignDirectoryError):
        restore(target)


def test_revisions_stay_above_all_old_ones_although_the_clock_is_behind(old, restore):
    old.put(2)
    old.execute(BumpRevision(2**51))
    old.put(3)
    old.segment()
    restore(Target(2))
    assert restore.bump.by_clock > 2**51 + 1


def test_revisions_stay_above_those_of_a_later_ordinary_backup(old, restore):
    target = old.now()
    old.execute(BumpRevision(2 * 10**14))
    old.backup(continuous=False)
    restore(target)
    assert restore.bump.by_clock > 2 * 10**14


@pytest.mark.parametrize("is_older", [False, True])
def test_long_revisions_of_another_cluster_count_unless_it_is_older(old, path, restore, is_older):
    other = Archived(path, "b" * 32)
    other.execute(BumpRevision(2 * 10**14))
    other.backup()
    marker = Marker(others=list_extents(old.location) if is_older else "none")
    old.location.create(marker_name(old.cluster_id), [marker.encode()])
    restore(LATEST, cluster_id=old.cluster_id)
    assert (restore.bump.by_clock < 10**14) == is_older


def test_the_old_keys_get_the_latest_access_records(old, restore):
    old.set_access(user_ann=b"{}", token_01=b"{}")
    rotation = SetAccess(1, ((b"token/01", b""), (b"token/02", b"{}")))
    old.execute(Write(b"a", b""), Write(b"b", b""), rotation)
    old.execute(SetAccess(2, ((b"~alarm/NOSPACE/1", b"{}"), (b"~open/old", b"{}"))))
    old.segment()
    assert restore(Target(2)) == {b"user/ann", b"token/02"}
    assert [key for key in restore.records if key[:1] == b"k"] == [b"ka"]
    assert restore.result.revoked_tokens == 1


def test_a_point_before_the_first_user_is_protected(old, restore):
    old.fill([2, 3])
    old.execute(SetAccess(0, ((b"user/root", b"{}"), (b"auth-enabled", b"{}"))))
    old.segment()
    assert restore(Target(2)) == {b"user/root", b"auth-enabled"}
    assert read_access_version(restore.records) > 0
