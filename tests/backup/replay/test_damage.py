"""Missing, altered and foreign objects, and wrong keys."""

import fcntl
import os
from dataclasses import replace

import pytest

from anchor.backup.locations import age
from anchor.backup.replay import LATEST, Archive, ArchiveError, Target, restore_archive, state_at
from anchor.backup.replay.verify import verify
from anchor.backup.segments import decode_segment, encode_segment, parse_segment_name
from tests.support.backup.location_keys import new_identity
from tests.support.backup.replay_archives import MEMBER, Archived, alter, at, value_at


def rewrite(file, change):
    """Change a segment, and give it a valid checksum."""
    name = parse_segment_name("/".join(file.parts[-5:]))
    file.write_bytes(encode_segment(change(decode_segment(name, file.read_bytes()))))


def with_payload(segment, change):
    first = segment.entries[0]
    changed = type(first)(first.index, first.term, first.kind, change(first.payload))
    return replace(segment, entries=[changed, *segment.entries[1:]])


DAMAGE = {
    "entries 5 to 6 is missing": lambda file: file.unlink(),
    "altered or truncated": alter,
    "is truncated": lambda file: file.write_bytes(b""),
    "another name": lambda file: file.write_bytes(min(file.parent.iterdir()).read_bytes()),
    "from cluster aaaaaaaab": lambda file: rewrite(
        file, lambda each: replace(each, cluster_id="aaaaaaaab")
    ),
    "do not give the state": lambda file: rewrite(
        file, lambda each: with_payload(each, lambda payload: payload.replace(b"ann", b"eve"))
    ),
    "cannot apply it": lambda file: rewrite(
        file, lambda each: with_payload(each, lambda payload: payload + b"\xf8\x07\x01")
    ),
}


def report_of(location, identities=()):
    archive = Archive(location, identities)
    return verify(archive, archive.catalogs[0])


def revisions_of(report):
    return [(each.first.revision, each.last.revision) for each in report.periods]


@pytest.mark.costly
@pytest.mark.parametrize("problem", DAMAGE)
def test_restore_refuses_before_writing_and_names_the_latest_point(old, tmp_path, problem):
    DAMAGE[problem](old.fill(range(2, 8))[1])
    reachable = r"the latest point that can be reached is revision 3 \(2023-11-14T22:13:23.000Z\)"
    for target in LATEST, Target(4), at(4.5):
        with pytest.raises(ArchiveError, match=f"{problem}.*{reachable}"):
            restore_archive(Archive(old.location), target, tmp_path / "new", MEMBER)
    assert not (tmp_path / "new").exists()
    assert value_at(old.path, Target(3)) == value_at(old.path, at(3)) == 3
    report = report_of(old.location)
    assert revisions_of(report) == [(1, 3)]
    assert [problem in each for each in report.problems] == [True]


@pytest.mark.costly
@pytest.mark.parametrize("problem", DAMAGE)
def test_an_overlapping_segment_replaces_a_damaged_one(old, path, problem):
    old.fill((2, 3))
    start = old.cut
    old.put(4)
    old.segment()
    middle = old.cut
    old.put(5)
    DAMAGE[problem](old.segment(start))
    old.put(6)
    old.segment(middle)
    assert (value_at(path), value_at(path, at(4.5))) == (6, 4)


def test_the_newest_backup_makes_older_segments_unnecessary(old, path):
    old.fill(range(2, 6))[0].unlink()
    old.backup()
    old.fill((6, 7))
    assert value_at(path) == 7
    assert revisions_of(report_of(old.location)) == [(1, 1), (5, 7)]


@pytest.mark.parametrize("damage", [alter, lambda file: file.write_bytes(b"x")])
def test_an_older_backup_replaces_a_damaged_one(old, damage):
    old.fill((2, 3))
    newer = old.backup()
    damage(newer)
    old.fill((4, 5))
    archive = Archive(old.location)
    with state_at(archive) as state:
        assert state.machine.digest == old.machine.digest
    assert [newer.name in each for each in archive.warnings] == [True]
    report = report_of(old.location)
    assert (revisions_of(report), len(report.problems)) == ([(1, 5)], 1)
    old.first_backup.write_bytes(Archived(old.path.with_name("b"), "b" * 32).backup().read_bytes())
    with pytest.raises(ArchiveError, match="the rest of the archive has nothing"):
        value_at(old.path)


def test_a_recorded_gap_is_no_problem(old):
    old.fill((2, 3))
    old.put(4)
    old.gap()
    old.backup()
    report = report_of(old.location)
    assert (revisions_of(report), report.problems) == ([(1, 3), (4, 4)], [])
    assert [each.reason for each in report.gaps] == ["the storage was down"]


def test_an_encrypted_archive_needs_its_key(path, tmp_path):
    old = Archived(path, recipients=[new_identity(tmp_path / "key")])
    new_identity(tmp_path / "other")
    right, wrong = (age.load_identities(tmp_path / name) for name in ("key", "other"))
    old.backup()
    segments = old.fill(range(2, 6))
    assert value_at(path, at(4), right) == 4
    for identities, problem in ((), "--identity FILE"), (wrong, "another key"):
        for target in LATEST, at(4):
            with pytest.raises(ArchiveError, match=f"{problem}.*right key.* to revision 5 "):
                value_at(path, target, identities)
    report = report_of(old.location)
    assert (revisions_of(report), report.unverified, report.problems) == ([(1, 5)], 3, [])
    assert len(report_of(old.location, wrong).problems) == 3
    alter(segments[1])
    with pytest.raises(ArchiveError, match=r"decryption failed.* reached is revision 3 "):
        value_at(path, LATEST, right)


def test_scratch_data_is_private_and_a_killed_runs_is_removed(old, scratch):
    for name in "killed", "running":
        (scratch / f"anchor-replay-{name}" / "state").mkdir(parents=True)
    descriptor = os.open(scratch / "anchor-replay-running", os.O_RDONLY)
    fcntl.flock(descriptor, fcntl.LOCK_EX)
    with state_at(Archive(old.location)) as state:
        assert state.store.path.parent.stat().st_mode & 0o777 == 0o700
    assert [each.name for each in scratch.iterdir()] == ["anchor-replay-running"]
    os.close(descriptor)
    value_at(old.path)
