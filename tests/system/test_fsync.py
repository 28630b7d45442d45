"""Which files and directories are synced, and how."""

from __future__ import annotations

import errno
import fcntl
import os
from pathlib import Path

import pytest

from anchor.system import fsync
from tests.support.linux import needs_linux
from tests.support.syncs import SyncRecorder

pytestmark = needs_linux


@pytest.fixture
def synced(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The paths passed to fsync, in order."""
    paths: list[str] = []
    original = os.fsync

    def recording_fsync(file: int) -> None:
        paths.append(str(Path(f"/proc/self/fd/{file}").readlink()))
        original(file)

    monkeypatch.setattr(os, "fsync", recording_fsync)
    return paths


def test_sync_ancestors_syncs_every_physical_parent(tmp_path: Path, synced: list[str]) -> None:
    directory = tmp_path / "a" / "b" / "c"
    directory.mkdir(parents=True)
    (tmp_path / "link").symlink_to(directory)
    device = tmp_path.stat().st_dev
    above = [str(parent) for parent in directory.parents if parent.stat().st_dev == device]
    fsync.sync_ancestors(tmp_path / "link")
    assert synced == [parent for parent in above if os.access(parent, os.W_OK)]
    assert synced[:3] == [str(tmp_path / "a" / "b"), str(tmp_path / "a"), str(tmp_path)]


def test_sync_ancestors_skips_unwritable_directories(
    tmp_path: Path, synced: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    directory = tmp_path / "a" / "b"
    directory.mkdir(parents=True)
    monkeypatch.setattr(os, "access", lambda path, _: path.samefile(tmp_path / "a"))
    fsync.sync_ancestors(directory)
    assert synced == [str(tmp_path / "a")]


def test_atomic_write_syncs_before_renaming_and_cleans_up_on_failure(
    tmp_path: Path, synced: list[str]
) -> None:
    with fsync.atomic_write(tmp_path / "f") as file:
        file.write(b"all")
        assert not (tmp_path / "f").exists()
    assert synced == [str(tmp_path / f".f.{os.getpid()}.part"), str(tmp_path)]
    with pytest.raises(TypeError), fsync.atomic_write(tmp_path / "f") as file:
        file.write("half")  # type: ignore[call-overload]
    assert [found.name for found in tmp_path.iterdir()] == ["f"]
    assert (tmp_path / "f").read_bytes() == b"all"


def test_atomic_write_syncs_buffered_bytes_too(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    syncs = SyncRecorder(monkeypatch)
    with fsync.atomic_write(tmp_path / "f") as file:
        file.write(b"all")
    assert syncs.unsynced(tmp_path / "f") == []


@pytest.mark.parametrize(
    ("fails_with", "synced_too"), [(0, False), (errno.ENOTSUP, True), (errno.EIO, False)]
)
def test_full_fsync_falls_back_only_if_unsupported(
    tmp_path: Path,
    synced: list[str],
    monkeypatch: pytest.MonkeyPatch,
    fails_with: int,
    synced_too: bool,  # noqa: FBT001 - a parameter of the test
) -> None:
    """An I/O error must not be hidden by retrying with plain fsync."""
    commands: list[int] = []

    def control(_: int, command: int) -> None:
        commands.append(command)
        if fails_with:
            raise OSError(fails_with, "x")

    monkeypatch.setattr(fsync, "_FULL_SYNC", 51)
    monkeypatch.setattr(fcntl, "fcntl", control)
    (tmp_path / "f").touch()
    if fails_with == errno.EIO:
        with pytest.raises(OSError, match="x"):
            fsync.complete_sync(tmp_path / "f")
    else:
        fsync.complete_sync(tmp_path / "f")
    assert commands == [51]
    assert bool(synced) == synced_too
