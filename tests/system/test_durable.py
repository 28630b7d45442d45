"""Which files and directories are synced, and how."""

from __future__ import annotations

import errno
import fcntl
import os
from pathlib import Path

import pytest

from anchor.system import fsync as durable


@pytest.fixture
def synced(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The paths passed to fsync, in order."""
    found: list[str] = []
    fsync = os.fsync

    def note(file: int) -> None:
        found.append(str(Path(f"/proc/self/fd/{file}").readlink()))
        fsync(file)

    monkeypatch.setattr(os, "fsync", note)
    return found


def test_a_place_is_durable_with_all_the_directories_above_it(
    tmp_path: Path, synced: list[str]
) -> None:
    place = tmp_path / "a" / "b" / "c"
    place.mkdir(parents=True)
    (tmp_path / "link").symlink_to(place)
    device = tmp_path.stat().st_dev
    above = [str(parent) for parent in place.parents if parent.stat().st_dev == device]
    durable.sync_place(tmp_path / "link")
    assert synced == [parent for parent in above if os.access(parent, os.W_OK)]
    assert synced[:3] == [str(tmp_path / "a" / "b"), str(tmp_path / "a"), str(tmp_path)]


def test_a_directory_that_may_not_be_written_to_is_left_alone(
    tmp_path: Path, synced: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    place = tmp_path / "a" / "b"
    place.mkdir(parents=True)
    monkeypatch.setattr(os, "access", lambda path, _: path.samefile(tmp_path / "a"))
    durable.sync_place(place)
    assert synced == [str(tmp_path / "a")]


def test_a_whole_file_is_durable_before_it_has_its_name(tmp_path: Path, synced: list[str]) -> None:
    with durable.whole_file(tmp_path / "f") as file:
        file.write(b"all")
        assert not (tmp_path / "f").exists()
    assert synced == [str(tmp_path / f".f.{os.getpid()}.part"), str(tmp_path)]
    with pytest.raises(TypeError), durable.whole_file(tmp_path / "f") as file:
        file.write("half")  # type: ignore[call-overload]
    assert [found.name for found in tmp_path.iterdir()] == ["f"]
    assert (tmp_path / "f").read_bytes() == b"all"


@pytest.mark.parametrize(
    ("fails_with", "synced_too"), [(0, False), (errno.ENOTSUP, True), (errno.EIO, False)]
)
def test_on_macos_the_drives_own_cache_is_emptied(
    tmp_path: Path,
    synced: list[str],
    monkeypatch: pytest.MonkeyPatch,
    fails_with: int,
    synced_too: bool,  # noqa: FBT001 - a parameter of the test
) -> None:
    """An I/O error must not be hidden by retrying with plain fsync."""
    asked: list[int] = []

    def control(_: int, command: int) -> None:
        asked.append(command)
        if fails_with:
            raise OSError(fails_with, "x")

    monkeypatch.setattr(durable, "_FULL_SYNC", 51)
    monkeypatch.setattr(fcntl, "fcntl", control)
    (tmp_path / "f").touch()
    if fails_with == errno.EIO:
        with pytest.raises(OSError, match="x"):
            durable.complete_sync(tmp_path / "f")
    else:
        durable.complete_sync(tmp_path / "f")
    assert asked == [51]
    assert bool(synced) == synced_too
