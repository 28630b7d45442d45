"""Directories that belong to another user and are shared with the node's group."""

from __future__ import annotations

import os
import shutil
import stat
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from anchor.backup.restore import check_empty
from anchor.storage.errors import ForeignDirectoryError
from anchor.storage.ownership import permission_denied_message
from tests.storage.as_user import as_root, run_as
from tests.support.storage.builders import opened

USER, ANOTHER, GROUP = 1234, 1235, 2345


@pytest.fixture
def volume() -> Iterator[Path]:
    """Yield a fresh volume root as Kubernetes mounts it with ``fsGroup``.

    Its parent can be entered but not listed.
    """
    parent = Path(tempfile.mkdtemp())  # other users cannot enter pytest's directories
    try:
        parent.chmod(0o711)
        volume = parent / "volume"
        volume.mkdir()
        os.chown(volume, 0, GROUP)
        volume.chmod(0o2775)
        (volume / "lost+found").mkdir(mode=0o700)
        yield volume
    finally:
        shutil.rmtree(parent)


def files_of_anchor(volume: Path) -> list[Path]:
    """Return all paths except the file system's own."""
    return [path for path in volume.rglob("*") if path.name != "lost+found"]


@pytest.mark.system
@as_root
def test_group_writable_volume_works_with_a_warning_and_private_files(volume: Path) -> None:
    for last_index in (10, 20):
        (warning,) = run_as(USER, GROUP, volume, last_index)
        assert warning.startswith(f"{volume}: other users have access")
        assert "run chmod o= as root" in warning
    files = files_of_anchor(volume)
    assert len(files) > 10
    assert {path.stat().st_mode & 0o077 for path in files} == {0}


@pytest.mark.system
@as_root
def test_volume_closed_to_other_users_causes_no_warning(volume: Path) -> None:
    volume.chmod(0o2770)
    assert run_as(USER, GROUP, volume, 10) == []


@pytest.mark.system
@as_root
def test_files_of_a_previous_user_work_through_group_permissions(volume: Path) -> None:
    """Kubernetes resets the group permissions whenever it mounts a volume."""
    run_as(USER, GROUP, volume, 10)
    for path in files_of_anchor(volume):
        path.chmod(path.stat().st_mode | (0o2770 if path.is_dir() else 0o660))
    for last_index in (20, 30):
        assert len(run_as(ANOTHER, GROUP, volume, last_index)) == 1


@pytest.mark.system
@as_root
def test_permission_error_names_the_owner(volume: Path) -> None:
    """This happens after a trial start as root, which prints a warning."""
    run_as(USER, GROUP, volume, 10)
    with opened(volume) as directory:
        assert any(
            f"belongs to user {USER}, but the node runs as root" in w for w in directory.warnings
        )
    denied = volume / "raft.db" / "CURRENT"
    os.chown(denied, USER, GROUP)
    assert permission_denied_message(denied, volume) == (
        f"{denied}: permission denied: it belongs to user {USER}, and this is root; give all of "
        f"{volume} to root (chown -R), or do this as {USER}"
    )
    os.chown(denied, 0, 0)
    assert "let its owner root read and write it" in permission_denied_message(denied, volume)


@pytest.mark.system
@as_root
def test_directory_is_created_below_a_writable_but_unlistable_parent(volume: Path) -> None:
    volume.chmod(0o1733)
    assert run_as(USER, ANOTHER, volume / "a" / "b", 10) == []
    assert stat.S_IMODE((volume / "a" / "b").stat().st_mode) == 0o700


@pytest.mark.system
@as_root
def test_root_cannot_restore_to_a_root_owned_volume_that_a_user_has_used(volume: Path) -> None:
    run_as(USER, GROUP, volume, 10)
    with pytest.raises(ForeignDirectoryError, match=f"belongs to user {USER}, and you are root"):
        check_empty(volume)


def test_opening_makes_all_files_private(tmp_path: Path) -> None:
    path = tmp_path / "d"
    with opened(path):
        pass
    for file in (path, *path.rglob("*")):
        file.chmod(0o755)
    umask = os.umask(0o077)  # the node's umask
    try:
        with opened(path) as directory:
            modes = set()
            for file in (path, *path.rglob("*")):
                with suppress(FileNotFoundError):  # RocksDB deletes old files in the background.
                    modes.add(file.stat().st_mode & 0o077)
            assert modes == {0}
            assert not directory.warnings
    finally:
        os.umask(umask)
