"""The check that an archive restores fails whenever it does not."""

import tempfile
from hashlib import sha256

import pytest

from anchor.backup.continuous.restore_worker import check
from anchor.backup.segment_writer import write_checksums
from tests.backup.locations.keys import new_identity
from tests.backup.replay.archives import Archived, alter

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
