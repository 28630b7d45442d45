"""What is particular to a location in a directory."""

from __future__ import annotations

import errno
import os

import pytest

from anchor.backup.locations import LocationError, Problem, open_location
from anchor.backup.scheduled.listing import list_backups
from anchor.system import mounts
from tests.support.syncs import SyncRecorder


def failing(number):
    def fail(*_arguments):
        raise OSError(number, os.strerror(number))

    return fail


def test_missing_directory_is_not_created(tmp_path):
    location = open_location(tmp_path / "mount")
    for call in (lambda: location.create("a/b", []), lambda: list(location.list("a/"))):
        with pytest.raises(LocationError, match=r"mount: No such file.*; create or mount it"):
            call()
    assert not list(tmp_path.iterdir())


def test_an_unused_mount_point_is_read_but_not_written(tmp_path, monkeypatch):
    for table in ("FSTAB", "MOUNTS"):
        monkeypatch.setattr(mounts, table, tmp_path / table)
        (tmp_path / table).write_text(f"nas:/export {tmp_path}/nas nfs defaults 0 0\n")
    (directory := tmp_path / "nas/backups").mkdir(parents=True)
    location = open_location(directory)
    assert location.create("a", [b"x"])

    mounts.MOUNTS.write_text("")
    with pytest.raises(LocationError, match="is not mounted; mount it"):
        location.create("b/c", [b"x"])
    with pytest.raises(OSError, match="is not mounted; mount it"):
        list_backups(directory, "0" * 32, "node1", 0.0)
    assert list(directory.iterdir()) == [directory / "a"]
    assert list(location.read("a")) == [b"x"]
    (tmp_path / "nas2").mkdir()
    assert open_location(tmp_path / "nas2").create("a", [b"x"])


@pytest.mark.parametrize(
    ("number", "problem"),
    [(errno.ENOSPC, Problem.FULL), (errno.EROFS, Problem.DENIED), (errno.EIO, Problem.DOWN)],
)
def test_failed_sync_is_classified_and_leaves_no_file(tmp_path, monkeypatch, number, problem):
    monkeypatch.setattr("anchor.backup.locations.directory.sync", failing(number))
    with pytest.raises(LocationError) as caught:
        open_location(tmp_path).create("a", [b"x"])
    assert caught.value.problem is problem
    assert not list(tmp_path.iterdir())


def test_private_files_are_created_without_hard_links(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "link", failing(errno.EPERM))
    location = open_location(tmp_path)
    assert [location.create("a", [content]) for content in (b"1", b"2")] == [True, False]
    assert (tmp_path / "a").read_bytes() == b"1"
    assert (tmp_path / "a").stat().st_mode & 0o777 == 0o600


def test_emptied_directories_and_their_abandoned_files_are_removed(tmp_path):
    location = open_location(tmp_path)
    for parent in ("a/old", "b/busy"):
        location.create(f"{parent}/x", [])
        (tmp_path / parent / ".y.1.part").touch()
    os.utime(tmp_path / "a/old/.y.1.part", (0, 0))
    location.delete("a/old/x", "b/busy/x")
    assert [path.name for path in tmp_path.iterdir()] == ["b"]
    assert not list(location.list())


def test_objects_and_their_new_directories_are_durable(tmp_path, monkeypatch):
    syncs, location = SyncRecorder(monkeypatch), open_location(tmp_path)
    assert location.create("a/b/c", [b"x", b"y"])
    assert syncs.unsynced(tmp_path / "a") == []
    location.replace("a/b/c", b"z")
    assert syncs.unsynced(tmp_path / "a") == []
