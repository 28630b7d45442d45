"""The directory that a restore creates: its data, tokens and revisions."""

from contextlib import closing

import pytest

from anchor.backup.replay import LATEST, Archive, Target, restore_archive
from anchor.backup.timelines import Marker, list_extents, marker_name
from anchor.fsm import BumpRevision, SetAccess, StateMachine, Write, decode_batch
from anchor.storage.directory import DataDirectory
from anchor.storage.errors import ForeignDirectoryError
from tests.backup.replay.archives import MEMBER, Archived, alter
from tests.fsm.random_log import START_SECONDS, backup_records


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
            return set(StateMachine(directory.state).access())

    return run


def test_the_directory_equals_a_backup_of_that_time(old, restore):
    old.execute(SetAccess(0, ((b"user/ann", b"{}"), (b"~open/old", b"{}"), (b"~logins", b"{}"))))
    old.execute(Write(b"large", bytes(2 << 20)), Write(b"small", b""))
    target, expected = old.now(), backup_records(old.store)
    old.put(9)
    old.segment()
    assert restore(target) == {b"user/ann"}
    assert restore.records == expected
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


@pytest.mark.costly
@pytest.mark.parametrize("revoked_in", ["segment", "gap", "before a backup", "successor"])
def test_tokens_that_were_revoked_later_stay_revoked(old, restore, revoked_in):
    old.set_access(user_ann=b"{}", token_01=b"{}", token_02=b"{}")
    target = old.now()
    old.put(2)
    old.segment()
    revoker = old
    if revoked_in == "successor":
        revoker = Archived(old.path, "b" * 32, seconds=START_SECONDS + 100)
        revoker.backup()
    revoker.set_access(token_03=b"{}", entered_03=b"{}", token_04=b"{}", entered_04=b"{}")
    revoker.set_access(token_01=b"", token_03=b"")
    (revoker.gap if revoked_in == "gap" else revoker.segment)()
    if revoked_in in {"gap", "before a backup"}:
        revoker.backup()
    # A node must not register token 03 again, if it is the one in its directory.
    assert restore(target) == {b"user/ann", b"token/02", b"entered/03"}
    assert restore.result.revoked_tokens == 1
    assert not [each for each in restore.warnings if "token" in each]


@pytest.mark.costly
@pytest.mark.parametrize("case", ["gap", "retention", "unrelated"])
def test_revocations_count_that_only_the_backups_of_a_successor_show(old, restore, case):
    old.set_access(token_01=b"{}", token_02=b"{}")
    old.segment()
    new = Archived(old.path, "b" * 32, seconds=START_SECONDS + 100)
    new.set_access(token_01=b"{}", **{"token_03" if case == "unrelated" else "token_02": b"{}"})
    first_backup = new.backup()
    new.set_access(token_01=b"")
    new.gap()
    new.backup()
    if case == "retention":
        first_backup.unlink()
    assert (b"token/01" in restore(old.now())) == (case != "gap")
    assert any("valid again: 01; " in each for each in restore.warnings) == (case == "retention")


def test_a_revocation_in_the_rest_of_a_cut_entry_counts(old, restore):
    old.set_access(user_ann=b"{}", token_01=b"{}")
    old.execute(Write(b"a", b""), Write(b"b", b""), SetAccess(1, ((b"token/01", b""),)))
    old.segment()
    assert restore(Target(2)) == {b"user/ann"}
    assert [key for key in restore.records if key[:1] == b"k"] == [b"ka"]


def test_revocations_are_found_beyond_a_damaged_segment(old, restore):
    old.set_access(token_01=b"{}", token_02=b"{}")
    alter(old.fill(range(2, 6))[1])
    old.set_access(token_02=b"")
    old.segment()
    assert restore(Target(3)) == {b"token/01"}
    assert ["check 'token list'" in each for each in restore.warnings] == [True]


def test_a_token_of_the_latest_point_is_kept(old, restore):
    old.set_access(token_01=b"{}")
    old.backup()
    old.set_access(token_02=b"{}")
    old.segment()
    assert restore(LATEST) == {b"token/01", b"token/02"}
