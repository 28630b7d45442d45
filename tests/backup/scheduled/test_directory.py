"""File names, listing and retention in the backup directory."""

from __future__ import annotations

import os
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from anchor.backup.locations.backups import Position, backup_name
from anchor.backup.scheduled.listing import BackupListing, list_backups, marker_name

CLUSTER_ID = "c0ffee00" * 4
NOON = datetime(2026, 1, 2, 12, tzinfo=UTC)
NOW = (NOON + timedelta(hours=5)).timestamp()


def put(
    directory: Path, node_id: str = "node1", hours: float = 0, cluster_id: str = CLUSTER_ID
) -> str:
    """Create a backup dated this many hours after noon."""
    name = backup_name(cluster_id, node_id, NOON + timedelta(hours=hours))
    (directory / name).write_bytes(b"12345")
    return name


def list_as(directory: Path, node_id: str = "node1") -> BackupListing:
    """List the directory as this node."""
    return list_backups(directory, CLUSTER_ID, node_id, NOW)


def test_names_sort_by_time_and_contain_the_node_id(tmp_path: Path) -> None:
    names = [put(tmp_path, node, hours) for node, hours in (("node9", 0), ("node1", 1), ("a-b", 3))]
    assert names == sorted(names)
    files = list_as(tmp_path).files
    assert [(file.name, file.node_id) for file in files] == list(
        zip(names, ("node9", "node1", "a-b"), strict=True)
    )
    assert [(NOW - file.started_at) / 3600 for file in files] == [5, 4, 2]
    assert {file.size_bytes for file in files} == {5}


def test_retention_deletes_only_the_oldest_backups_of_this_cluster(tmp_path: Path) -> None:
    """Files of other clusters, and files that an operator added or renamed, stay."""
    first, second = put(tmp_path), put(tmp_path, "node2", 1)
    put(tmp_path, hours=-9, cluster_id="0" * 32)
    no_time = "anchor-c0ffee00-20261399T999999Z-node1.backup"
    for name in ("notes.txt", f"{first}.gz", f"keep-{first}", "anchor-c0ffee00-12.backup", no_time):
        (tmp_path / name).touch()
    (tmp_path / marker_name(first)).touch()
    listing = list_as(tmp_path)
    assert listing.expired_names(3) == ()
    assert listing.expired_names(2) == (marker_name(first), first)
    assert listing.expired_names(1) == (marker_name(first), first, second)
    assert listing.leftovers == ()


def test_future_dated_backup_is_not_the_newest(tmp_path: Path) -> None:
    """Otherwise one wrong clock would suspend backups until that date."""
    put(tmp_path, hours=24 * 365)
    assert list_as(tmp_path).newest(NOW) is None
    name = put(tmp_path)
    newest = list_as(tmp_path).newest(NOW)
    assert newest is not None
    assert newest.name == name


def test_partial_files_are_leftovers_unless_another_node_wrote_them_within_a_day(
    tmp_path: Path,
) -> None:
    own, others, abandoned = (
        f".{backup_name(CLUSTER_ID, node, NOON)}.77.part" for node in ("node1", "node2", "node3")
    )
    stale_marker = marker_name(backup_name(CLUSTER_ID, "node1", NOON))
    for name in (own, others, abandoned, stale_marker):
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (NOW, NOW))
    os.utime(tmp_path / abandoned, (NOW - 90_000, NOW - 90_000))
    assert set(list_as(tmp_path).leftovers) == {own, abandoned, stale_marker}
    (in_progress,) = list_as(tmp_path).in_progress
    assert (in_progress.name, in_progress.started_at, in_progress.modified_at) == (
        others,
        NOON.timestamp(),
        NOW,
    )


def test_unusable_directory_raises(tmp_path: Path) -> None:
    """It is not created, because a volume may be missing from that mount point."""
    with pytest.raises(FileNotFoundError):
        list_as(tmp_path / "gone")
    (tmp_path / "file").touch()
    with pytest.raises(NotADirectoryError):
        list_as(tmp_path / "file")


@pytest.mark.parametrize("hours", [(10, 0, 1), (0, 10, 1), (2, 1, 0)], ids=str)
def test_log_indexes_decide_which_backup_is_the_oldest(tmp_path: Path, hours: tuple[int]) -> None:
    """A later backup may be the only one that closes a gap."""
    names = [
        backup_name(CLUSTER_ID, "node1", NOON + timedelta(hours=each), Position(index, 1, 1))
        for index, each in enumerate(hours, start=9)
    ]
    for name in names:
        (tmp_path / name).touch()
    ordinary = put(tmp_path, hours=-1)
    listing = list_as(tmp_path).with_misdated(BackupListing(), NOW)
    assert {*listing.expired_names(2)} == {ordinary, *names[:2]}


def test_future_dated_backups_are_deleted_first_and_never_become_the_newest(
    tmp_path: Path,
) -> None:
    """Their dates arrive one after the other, which must not postpone the next backup."""
    good = [put(tmp_path, hours=hours) for hours in (0, 1)]
    future = [put(tmp_path, hours=hours) for hours in (10, 11)]
    listing = list_as(tmp_path).with_misdated(BackupListing(), NOW)
    assert listing.expired_names(3) == tuple(future)
    later = NOW + 24 * 3600
    listing = list_as(tmp_path).with_misdated(listing, later)
    assert listing.expired_names(2) == (*future, good[0])
    newest = listing.newest(later)
    assert newest is not None
    assert newest.name == good[1]
