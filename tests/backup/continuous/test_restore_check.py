"""The check that an archive restores fails whenever it does not."""

import os
import shutil
import tempfile
from hashlib import sha256

import pytest

from anchor.backup.checksums import write_checksums
from anchor.backup.continuous.restore_worker import check
from anchor.backup.locations import LocationError, Problem
from anchor.backup.replay import Archive
from anchor.backup.replay.verify import verify
from anchor.backup.segment_writer import ArchiveWriter
from tests.support.backup.location_keys import new_identity
from tests.support.backup.replay_archives import Archived, alter

MODES = "restore", "encrypted", "no space"


@pytest.fixture(params=MODES)
def old(request, tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    recipients = [new_identity(tmp_path / "key")] if request.param == "encrypted" else []
    old = Archived(tmp_path / "archive", recipients=recipients)
    old.mode, old.files = request.param, [old.backup(), *old.fill(range(2, 8))]
    old.writer.flush_checksums()
    if recipients:
        checksums = {old.files[0].name: sha256(old.files[0].read_bytes()).hexdigest()}
        write_checksums(old.location, old.cluster_id, 3, checksums)
    return old


def outcome_of(old, digest=None, progress=lambda: None):
    point = old.machine.applied_index, (digest or old.machine.digest).hex()
    spare_bytes = 0 if old.mode == "no space" else 1 << 40
    return check(old.location, old.cluster_id, *point, lambda: spare_bytes, progress)


def test_intact_archive_passes_and_says_what_was_checked(old):
    notes = {
        "restore": "",
        "encrypted": "the node has no key",
        "no space": "no space for a restore",
    }
    outcome = outcome_of(old)
    assert outcome["method"] == ("restore" if old.mode == "restore" else "checksums")
    assert outcome["note"].endswith(notes[old.mode])


@pytest.mark.parametrize("position", [0, 2, 3], ids=["backup", "segment", "last segment"])
def test_altered_or_missing_object_fails(old, position):
    alter(old.files[position])
    assert old.files[position].name in outcome_of(old)["failure"]
    old.files[position].unlink()
    assert outcome_of(old)["failure"].endswith(("is missing", "no full backup to start from"))


@pytest.mark.parametrize("old", ["restore"], indirect=True)
def test_another_state_than_the_clusters_fails(old):
    assert "restores to another state" in outcome_of(old, bytes(16))["failure"]


def test_retention_during_the_check_is_no_failure(old):
    def take_backup():
        if old.files[1].exists():
            old.backup()
            old.files[1].unlink()

    assert outcome_of(old, progress=take_backup) == {}


def test_intact_segment_replaces_a_damaged_one_that_it_overlaps(old):
    start = old.position()
    old.put(8)
    old.segment()
    old.put(9)
    old.segment()
    longest = old.segment(since=start)
    old.writer.flush_checksums()
    alter(longest)
    assert "failure" not in outcome_of(old)


encrypted = pytest.mark.parametrize("old", ["encrypted"], indirect=True)


def payload_start(content):
    return content.index(b"\n", content.index(b"\n--- ") + 1) + 1


DAMAGE = {
    "empty": lambda _: b"",
    "garbage": lambda content: os.urandom(len(content)),
    "garbage after the first line": lambda content: content[:22] + os.urandom(len(content)),
    "cut in the header": lambda content: content[:100],
    "cut after the header": lambda content: content[: payload_start(content)],
    "cut after the nonce": lambda content: content[: payload_start(content) + 16],
    "too short for any content": lambda content: content[: payload_start(content) + 100],
    "cut in a tag": lambda content: content[: payload_start(content)] + os.urandom(65_570),
    "zeros at the end": lambda content: content[:-50] + bytes(50),
}


@pytest.mark.costly
@encrypted
@pytest.mark.parametrize("damage", DAMAGE)
@pytest.mark.parametrize("position", [0, 2], ids=["backup", "segment"])
def test_object_without_a_recorded_checksum_is_read(old, position, damage):
    shutil.rmtree(old.path / "checksums")
    assert "4 objects have no recorded checksum" in outcome_of(old)["note"]
    file = old.files[position]
    file.write_bytes(DAMAGE[damage](file.read_bytes()))
    assert file.name in outcome_of(old)["failure"]
    archive = Archive(old.location)
    (problem,) = verify(archive, archive.catalogs[0]).problems
    assert file.name in problem


@encrypted
@pytest.mark.parametrize("is_restarted", [False, True])
def test_segment_that_is_uploaded_again_passes_at_once(old, is_restarted):
    start = old.position()
    old.put(8)
    for _ in range(12):  # the lists of checksums have random names
        old.writer.expect_repeats()
        if is_restarted:
            old.writer = ArchiveWriter(old.location, old.cluster_id, old.recipients)
        segment = old.segment(since=start)
        assert "failure" not in outcome_of(old)
        old.writer.flush_checksums()
        assert outcome_of(old)["note"].endswith("the node has no key")
        alter(segment)
        assert "its checksum is wrong" in outcome_of(old)["failure"]
        segment.unlink()


@encrypted
def test_repeated_upload_that_fails_but_takes_effect_passes(old, monkeypatch):
    start, create = old.position(), old.location.create
    old.put(8)
    old.segment().unlink()

    def create_and_fail(name, chunks):
        create(name, chunks)
        raise LocationError(Problem.DOWN, name, "the response was lost")

    with monkeypatch.context() as patch:
        patch.setattr(old.location, "create", create_and_fail)
        with pytest.raises(LocationError):
            old.segment(since=start)
    old.writer.flush_checksums()
    assert "failure" not in outcome_of(old)
