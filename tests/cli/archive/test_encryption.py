"""A restore does not let encrypted backups continue unencrypted without a question."""

import io
import json
import shutil
from types import SimpleNamespace

import pytest

from anchor.cli.archive import encryption
from anchor.storage.directory import BACKUP_RECIPIENTS_FILE
from anchor.system import mounts
from tests.support.backup.location_keys import new_identity
from tests.support.backup.replay_archives import Archived


@pytest.fixture(params=["archive", "name", pytest.param("copy", marks=pytest.mark.system)])
def encrypted(request, tmp_path):
    """A cluster with encrypted backups. ``words`` select them in one of three ways."""
    recipient = new_identity(tmp_path / "key")
    cluster = Archived(tmp_path / "encrypted", recipients=[recipient])
    cluster.put(2)
    backup = cluster.backup()
    sources = {"archive": cluster.path, "name": backup, "copy": shutil.copy(backup, tmp_path / "f")}
    return SimpleNamespace(
        words=(sources[request.param], f"--identity={tmp_path / 'key'}"),
        backup_to=f"--backup-to={cluster.path}",
        recipient=recipient,
    )


def test_node_without_recipients_is_refused(encrypted, new, restore, capsys):
    assert restore(*encrypted.words, encrypted.backup_to) == 1
    assert "would write all keys unencrypted" in capsys.readouterr().err
    assert not new.exists()
    assert restore(*encrypted.words, encrypted.backup_to, "--skip-encryption-check") == 0
    assert not (new / BACKUP_RECIPIENTS_FILE).exists()


def test_terminal_is_asked(encrypted, restore, monkeypatch):
    monkeypatch.setattr(encryption, "may_ask", lambda: True)
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"\ny\n")))
    assert [restore(*encrypted.words, encrypted.backup_to) for _ in range(2)] == [1, 0]


def test_node_with_recipients_is_not_asked(encrypted, new, restore):
    flags = encrypted.backup_to, f"--backup-recipient={encrypted.recipient}"
    assert restore(*encrypted.words, *flags) == 0
    assert not (new / BACKUP_RECIPIENTS_FILE).exists()


def test_node_with_unknown_flags_keeps_the_public_key(encrypted, new, restore):
    assert restore(*encrypted.words) == 0
    assert json.loads((new / BACKUP_RECIPIENTS_FILE).read_text()) == {"new": [encrypted.recipient]}


@pytest.mark.system
@pytest.mark.parametrize(("location", "code"), [("encrypted", 1), ("archive", 0), ("empty", 0)])
def test_for_a_saved_file_the_nodes_location_decides(old, restore, tmp_path, location, code):
    file = shutil.copy(old.backup(), tmp_path / "all.backup")
    for cluster_id, recipients in ("b", [new_identity(tmp_path / "key")]), ("c", []):
        cluster = Archived(tmp_path / "encrypted", cluster_id * 32, recipients)
        cluster.backup()  # the second stands for reinstalled hosts
    (tmp_path / "empty").mkdir()
    assert restore(file, f"--backup-to={tmp_path / location}") == code


@pytest.mark.system
@pytest.mark.parametrize(
    "reason", ["create or mount it", "it does not respond", "is not mounted", "Too many levels"]
)
def test_a_location_that_cannot_be_checked_needs_a_decision(
    old, new, restore, tmp_path, monkeypatch, capsys, reason
):
    file, location = shutil.copy(old.backup(), tmp_path / "all.backup"), tmp_path / "nas"
    match reason:
        case "it does not respond":
            location.mkdir()
            monkeypatch.setattr(encryption, "DIRECTORY_TIMEOUT_SECONDS", 0)
        case "is not mounted":
            location.mkdir()
            monkeypatch.setattr(mounts, "FSTAB", tmp_path / "fstab")
            mounts.FSTAB.write_text(f"nas:/export {location} nfs defaults 0 0\n")
        case "Too many levels":
            location.symlink_to(location)
    assert restore(file, f"--backup-to={location}") == 1
    error = capsys.readouterr().err
    assert reason in error
    assert "--skip-encryption-check" in error
    assert not new.exists()

    recipient = new_identity(tmp_path / "key")
    for decision in "--skip-encryption-check", f"--backup-recipient={recipient}":
        assert restore(file, f"--backup-to={location}", decision) == 0
        shutil.rmtree(new)


@pytest.mark.system
@pytest.mark.parametrize("is_archive", [True, False])
@pytest.mark.parametrize(("location", "code"), [("archive", 1), ("lost", 0)])
def test_an_old_copy_does_not_hide_the_later_encryption(
    old, restore, tmp_path, is_archive, location, code
):
    name = old.backup(continuous=False).name
    copy = shutil.copytree(old.path, tmp_path / "copy")
    old.put(3)
    old.recipients = [new_identity(tmp_path / "key")]
    old.backup(continuous=False)
    assert (
        restore(copy if is_archive else copy / name, f"--backup-to={tmp_path / location}") == code
    )


@pytest.mark.parametrize("is_archive", [True, False])
def test_another_clusters_encryption_in_the_restored_location_does_not_count(
    old, restore, tmp_path, is_archive
):
    backup = old.backup()
    Archived(old.path, "b" * 32, [new_identity(tmp_path / "key")]).backup()
    words = (old.path, f"--cluster-id={old.cluster_id}") if is_archive else (backup,)
    assert restore(*words, f"--backup-to={old.path}") == 0


@pytest.mark.parametrize("is_archive", [True, False])
def test_cluster_that_had_turned_encryption_off_is_not_asked(old, restore, tmp_path, is_archive):
    old.recipients = [new_identity(tmp_path / "key")]
    backup = old.backup(continuous=False)
    old.put(3)
    old.recipients = []
    old.backup(continuous=False)
    flags = f"--identity={tmp_path / 'key'}", f"--backup-to={old.path}"
    assert restore(old.path if is_archive else backup, *flags) == 0
