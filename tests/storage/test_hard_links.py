"""Tables are hard-linked where possible, and copied otherwise."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterable
from pathlib import Path

import pytest

from anchor.fsm import StateMachine
from anchor.storage import DiskFullError
from anchor.storage.hard_links import TableLinker
from tests.support.storage.builders import opened, table_linker
from tests.support.storage.snapshots import copy_snapshot, grow, join


@pytest.fixture
def tables(tmp_path: Path) -> list[Path]:
    """Return three files, and create an empty directory ``there`` next to theirs."""
    (tmp_path / "here").mkdir()
    (tmp_path / "there").mkdir()
    files = [tmp_path / "here" / f"{number}.sst" for number in range(3)]
    for table in files:
        table.write_text(table.name)
    return files


def names_in(directory: Path) -> list[str]:
    """Return the sorted file names."""
    return sorted(item.name for item in directory.iterdir())


def test_tables_are_linked_without_space_or_warning(tables: list[Path], tmp_path: Path) -> None:
    links = table_linker(spare_bytes=0)
    links.share(tables, tmp_path / "there")
    assert all(table.samefile(tmp_path / "there" / table.name) for table in tables)
    assert not links._warnings


@pytest.mark.parametrize(
    "number", [errno.EPERM, errno.EOPNOTSUPP, errno.ENOSYS, errno.EXDEV, errno.EMLINK]
)
def test_tables_are_copied_with_one_warning_whatever_the_link_error(
    tables: list[Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:

    def fail(*_: object) -> None:
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(os, "link", fail)
    copies = table_linker()
    copies.share(tables[:2], tmp_path / "there")
    copies.share(tables, tmp_path / "there")
    for table in tables:
        copy = tmp_path / "there" / table.name
        assert copy.read_text() == table.name
        assert not copy.samefile(table)
    (warning,) = copies._warnings
    assert warning.startswith(
        f"{tmp_path / 'here'}: its file system has no hard links ({os.strerror(number)}): "
    )


def test_copies_that_do_not_fit_are_not_started(tables: list[Path], tmp_path: Path) -> None:
    with pytest.raises(DiskFullError, match="copying all tables needs"):
        table_linker(spare_bytes=14, copying=True).share(tables, tmp_path / "there")
    assert names_in(tmp_path / "there") == []
    table_linker(spare_bytes=15, copying=True).share(tables, tmp_path / "there")
    assert names_in(tmp_path / "there") == ["0.sst", "1.sst", "2.sst"]


@pytest.mark.parametrize("copying", [False, True])
def test_deleted_table_raises_file_not_found(
    tables: list[Path],
    tmp_path: Path,
    copying: bool,  # noqa: FBT001 - a parameter of the test
) -> None:
    """A compaction has replaced it, and the caller retries."""
    tables[1].unlink()
    with pytest.raises(FileNotFoundError, match=tables[1].name):
        table_linker(copying=copying).share(tables, tmp_path / "there")


def test_without_links_one_of_two_snapshots_is_deleted_before_the_next(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    present: list[int] = []
    share = TableLinker.share

    def count_and_share(linker: TableLinker, tables: Iterable[Path], target: Path) -> None:
        present.append(len(directory.snapshots.all()))
        share(linker, tables, target)

    monkeypatch.setattr(TableLinker, "share", count_and_share)
    with opened(tmp_path / "d") as directory:
        monkeypatch.setattr(directory._linker, "is_copying", True)
        for index in (5, 10, 15, 20):
            grow(directory, index)
            directory.create_snapshot().verify()
        assert [
            snapshot.metadata.last_included_index for snapshot in directory.snapshots.all()
        ] == [20, 15]
    assert present == [0, 1, 1, 1]


def test_snapshot_installed_by_copying_is_independent_of_the_snapshot(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with opened(tmp_path / "source") as directory:
        grow(directory, 30)
        snapshot = directory.create_snapshot()
    with opened(tmp_path / "d") as directory:
        monkeypatch.setattr(directory._linker, "is_copying", True)
        join(directory)
        received = copy_snapshot(snapshot, directory)
        directory.install(received)
        assert {path.stat().st_nlink for path in directory.path.rglob("*.sst")} == {1}
        directory.snapshots.discard(received.metadata)
        grow(directory, 40)
    with opened(tmp_path / "d") as directory:
        item = StateMachine(directory.state).get(b"k")
        assert item is not None
        assert item.value == b"40"
