"""Directories that belong to somebody else, and are lent to the user whom a node runs as."""

from __future__ import annotations

import os
import shutil
import stat
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from anchor.storage import ForeignDirectoryError
from anchor.storage.ownership import why_denied
from anchor.storage.restore import check_empty
from tests.storage.as_user import as_root, run_as
from tests.storage.building import opened

if TYPE_CHECKING:
    from collections.abc import Iterator

USER, ANOTHER, GROUP = 1234, 1235, 2345


@pytest.fixture
def volume() -> Iterator[Path]:
    """Give the root of a volume as Kubernetes lends it (``fsGroup``), freshly formatted.

    What it is mounted in may be entered, and not listed.
    """
    parent = Path(tempfile.mkdtemp())  # others may not get to what pytest has for us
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
    """Give all that is not the file system's own."""
    return [path for path in volume.rglob("*") if path.name != "lost+found"]


@as_root
def test_a_volume_that_is_lent_to_a_group_is_worked_on(volume: Path) -> None:
    """At each start. It warns that others can look into it; what it makes is private."""
    for last_index in (10, 20):
        (warning,) = run_as(USER, GROUP, volume, last_index)
        assert warning.startswith(f"{volume}: other users can look into it")
        assert "as root (chmod o=)" in warning
    files = files_of_anchor(volume)
    assert len(files) > 10
    assert {path.stat().st_mode & 0o077 for path in files} == {0}


@as_root
def test_a_volume_for_its_group_alone_is_nothing_to_warn_of(volume: Path) -> None:
    """Whoever lent it so has seen to that."""
    volume.chmod(0o2770)
    assert run_as(USER, GROUP, volume, 10) == []


@as_root
def test_files_of_whoever_ran_here_before_are_worked_with(volume: Path) -> None:
    """Where the group may: Kubernetes gives it the rights anew whenever it mounts a volume."""
    run_as(USER, GROUP, volume, 10)
    for path in files_of_anchor(volume):
        path.chmod(path.stat().st_mode | (0o2770 if path.is_dir() else 0o660))
    for last_index in (20, 30):
        assert len(run_as(ANOTHER, GROUP, volume, last_index)) == 1


@as_root
def test_who_may_not_start_is_told_whose_it_is(volume: Path) -> None:
    """As where root has looked whether it starts; root was warned of that."""
    run_as(USER, GROUP, volume, 10)
    with opened(volume) as directory:
        assert any(f"belongs to user {USER}, and root works in it" in w for w in directory.warnings)
    denied = volume / "raft.db" / "CURRENT"
    os.chown(denied, USER, GROUP)
    assert why_denied(denied, volume) == (
        f"{denied}: permission denied: it belongs to user {USER}, and this is root; give all of "
        f"{volume} to root (chown -R), or do this as {USER}"
    )
    os.chown(denied, 0, 0)
    assert "let its owner root read and write it" in why_denied(denied, volume)


@as_root
def test_a_directory_is_made_where_one_may_write_and_not_look(volume: Path) -> None:
    """As in a letter box."""
    volume.chmod(0o1733)
    assert run_as(USER, ANOTHER, volume / "a" / "b", 10) == []
    assert stat.S_IMODE((volume / "a" / "b").stat().st_mode) == 0o700


@as_root
def test_root_leaves_no_files_of_its_own_on_a_volume_that_a_user_works_on(volume: Path) -> None:
    """Although the volume itself is root's."""
    run_as(USER, GROUP, volume, 10)
    with pytest.raises(ForeignDirectoryError, match=f"belongs to user {USER}, and you are root"):
        check_empty(volume)


def test_what_others_could_read_is_made_private(tmp_path: Path) -> None:
    """Directories and files, at each opening."""
    path = tmp_path / "d"
    with opened(path):
        pass
    for one in (path, *path.rglob("*")):
        one.chmod(0o755)
    umask = os.umask(0o077)  # as a node has it
    try:
        with opened(path) as directory:
            assert {one.stat().st_mode & 0o077 for one in (path, *path.rglob("*"))} == {0}
            assert not directory.warnings
    finally:
        os.umask(umask)
