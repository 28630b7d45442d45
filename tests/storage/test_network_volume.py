"""Two hosts that share a volume on which file locks do not work across hosts."""

from __future__ import annotations

import fcntl
import os
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from anchor.storage import DataDirectory, directory_lock
from anchor.storage.errors import LockedError
from anchor.storage.network_volume import (
    HOLDER_FILE,
    VolumeHeartbeat,
    file_systems_of,
    is_on_network,
)


@pytest.fixture(autouse=True)
def volume(monkeypatch: pytest.MonkeyPatch) -> None:
    """Simulate a shared volume without working locks, with short intervals."""
    monkeypatch.setattr(fcntl, "flock", lambda *_: None)
    monkeypatch.setattr(directory_lock, "is_on_network", lambda _: True)
    monkeypatch.setattr("anchor.storage.network_volume.HEARTBEAT_SECONDS", 0.02)
    monkeypatch.setattr("anchor.storage.network_volume.POLL_SECONDS", 0.05)
    monkeypatch.setattr("anchor.storage.network_volume.WATCH_SECONDS", 0.5)


def test_directory_in_use_on_another_host_is_locked_until_a_clean_stop(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "anchor.storage.network_volume.WATCH_SECONDS", 60
    )  # The first heartbeat ends the wait.
    with closing(DataDirectory.open(tmp_path, "n1")) as first:
        with pytest.raises(LockedError, match=r"is in use by a node on .* a volume of its own"):
            DataDirectory.open(tmp_path, "n1")
        first.set_cluster_id("c")
    assert not (tmp_path / HOLDER_FILE).read_bytes()
    with closing(DataDirectory.open(tmp_path, "n1")) as second:
        assert second.identity.cluster_id == "c"


@pytest.mark.system
def test_killed_holder_is_taken_over_after_its_heartbeats_stop(tmp_path: Path) -> None:
    script = "import sys, os, pathlib; from anchor.storage.network_volume import VolumeHeartbeat;"
    script += "VolumeHeartbeat(pathlib.Path(sys.argv[1])); os._exit(1)"
    subprocess.run([sys.executable, "-c", script, str(tmp_path)], check=False)
    assert (tmp_path / HOLDER_FILE).read_bytes()
    VolumeHeartbeat(tmp_path).release()


def test_paused_holder_stops_writing_after_a_takeover(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # A paused holder writes no heartbeat, which could overwrite the other node's name.
    monkeypatch.setattr("anchor.storage.network_volume.HEARTBEAT_SECONDS", 60)
    with closing(DataDirectory.open(tmp_path, "n1")) as stopped:
        stopped.set_cluster_id("c")
        (tmp_path / HOLDER_FILE).write_text("another elsewhere 1")
        heartbeat = stopped._lock.heartbeat
        assert heartbeat is not None
        heartbeat._written_at = 0.0  # its last heartbeat was long ago
        with pytest.raises(LockedError, match="in use by a node on elsewhere"):
            stopped.clear_stale()
    assert (tmp_path / HOLDER_FILE).read_text() == "another elsewhere 1"


def test_local_disk_is_not_a_network_volume(tmp_path: Path) -> None:
    assert not is_on_network(tmp_path)


def test_file_system_type_is_parsed_despite_optional_mount_fields() -> None:
    mounts = (
        "36 35 8:1 / / rw,noatime shared:1 - ext4 /dev/sda1 rw\n"
        "90 36 0:52 /pvc-1 /var/lib/anchor rw shared:7 master:2 - nfs4 host:/pvc-1 rw,vers=4.1\n"
        "91 36 0:53 / /mnt/a\\040b rw - fuse.sshfs host:/ rw\n"
    )
    types = [file_systems_of(os.makedev(*device), mounts) for device in ((8, 1), (0, 52), (0, 53))]
    assert types == [{"ext4"}, {"nfs4"}, {"fuse.sshfs"}]
    assert not file_systems_of(os.makedev(0, 99), mounts)  # btrfs reports other device numbers
