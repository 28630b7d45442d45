"""Files on NFS 4 are opened without a delegation. ``tests/node/witness`` has a real server."""

import os
import stat

import pytest

from anchor.backup.locations.directory import DirectoryLocation
from anchor.backup.scheduled.task import ProgressReporter, Task
from anchor.backup.scheduled.verified_write import write_file
from anchor.node.witness.stores.directory import DirectoryBackend
from anchor.system import shared_directory


def use_witness(path):
    assert DirectoryBackend(path).create(b"content")
    assert DirectoryBackend(path).read().data == b"content"


def use_archive(path):
    DirectoryLocation(path).replace("timelines/marker", b"content")
    assert [*DirectoryLocation(path).read("timelines/marker")] == [b"content"]


def use_backup(path):
    task, progress = Task(str(path), "backup"), ProgressReporter(lambda: None)
    write_file(task, DirectoryLocation(path), [b"content"], progress)


@pytest.mark.parametrize("use", [use_witness, use_archive, use_backup])
@pytest.mark.parametrize("file_system", ["nfs4", "nfs", "fuse.bindfs"])
def test_only_nfs_4_gets_the_flag_that_declines_delegations(
    tmp_path, monkeypatch, use, file_system
):
    device, mounts = tmp_path.stat().st_dev, tmp_path / "mountinfo"
    mounts.write_text(
        "30 1 0:99999 / /home rw - nfs4 nas:/home rw\n"
        f"31 1 {os.major(device)}:{os.minor(device)} / /mnt rw shared:1 - {file_system} nas:/ rw\n"
    )
    original, declined = os.open, []

    def record_open(path, flags, *mode):
        file = original(path, flags & ~os.O_DIRECT, *mode)
        if stat.S_ISREG(os.fstat(file).st_mode):
            declined.append(bool(flags & os.O_DIRECT))
        return file

    monkeypatch.setattr(shared_directory, "MOUNT_INFO", mounts)
    monkeypatch.setattr(os, "open", record_open)
    use(tmp_path)
    assert declined == [file_system == "nfs4"] * 2  # one write and one read
