"""The backup scheduler, with real files and the real worker process."""

from __future__ import annotations

import stat
import threading
from typing import TYPE_CHECKING, Any, cast

import gevent
import pytest

from anchor.node.backups import directory as folder
from anchor.node.backups import launcher, scheduler, subprocess_io
from anchor.node.backups.options import BackupOptions
from anchor.node.backups.scheduler import BackupScheduler
from tests.node.snapshots.test_snapshots import Member
from tests.storage.building import opened

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from anchor.node.backups.directory import BackupListing
    from anchor.node.dependencies import NodeDependencies
    from anchor.node.node import Node


class FakeNode:
    """A single-node cluster, which also stands in for its own dependencies."""

    cluster_id, member_id, version = "c0ffee00", "node1", "1.2.3"

    def __init__(self, member: Member, options: BackupOptions) -> None:
        self.raft, self.events, self.snapshots = member.raft, member.events, member.snapshots
        self.directory, self.backups = member.directory, options
        self.space: Any = self
        self.transport: Any = None
        self.reserve_bytes = 0

    def health(self) -> list[Any]:
        """No check fails."""
        return []


class Kept:
    """A scheduler for a node that has applied 30 entries."""

    def __init__(self, member: Member, options: BackupOptions) -> None:
        self.node = FakeNode(member, options)
        self.folder = cast("Path", options.directory)
        self.begin_anew()

    def begin_anew(self) -> None:
        """Create a new scheduler, as after a restart."""
        self.archivist = BackupScheduler(
            cast("Node", self.node), cast("NodeDependencies", self.node)
        )

    @property
    def said(self) -> list[str]:
        """The messages of all events."""
        return [event.message for event in self.node.events.after(0)]

    @property
    def names(self) -> list[str]:
        """The file names in the backup directory."""
        return sorted(path.name for path in self.folder.iterdir())

    def run_until(self, condition: Callable[[], bool]) -> None:
        """Run the scheduler until the condition holds."""
        runner = gevent.spawn(self.archivist.run)
        try:
            with gevent.Timeout(60):
                while not condition():
                    gevent.sleep(0.01)
        finally:
            runner.kill()
        runner.get()


@pytest.fixture
def keeping(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[..., Kept]]:
    """Yield a factory that takes backup options and uses an existing directory."""
    monkeypatch.setattr(scheduler, "CHECK_SECONDS", 0.01)
    monkeypatch.setattr(scheduler, "LIST_INTERVAL_SECONDS", 0.01)
    monkeypatch.setattr(scheduler, "RETRY_SECONDS", 0.01)
    # the lowest priority would starve it during a test run
    monkeypatch.setattr(subprocess_io, "PRIORITY", 0)
    with opened(tmp_path / "d") as directory:
        member = Member(directory)
        member.grow(30)
        (tmp_path / "b").mkdir()
        yield lambda **options: Kept(member, BackupOptions(tmp_path / "b", **options))
        assert member.snapshots.stop(10)


def test_one_is_made_at_once_where_there_is_none_and_a_restart_makes_no_more(
    keeping: Callable[..., Kept],
) -> None:
    kept = keeping()
    kept.run_until(lambda: kept.archivist.newest is not None)
    (name,) = kept.names
    assert stat.S_IMODE((kept.folder / name).stat().st_mode) == 0o600
    assert kept.said[-1].startswith(f"backed up all data as of entry 30 to {kept.folder / name}")
    kept.begin_anew()
    kept.run_until(lambda: kept.archivist.newest is not None)
    kept.run_until(
        lambda: kept.archivist._next_listing_at > 0 and kept.archivist._due_job() is None
    )
    assert kept.names == [name]


def test_no_more_are_kept_than_was_asked_for(keeping: Callable[..., Kept]) -> None:
    kept = keeping(keep=2)
    old = [f"anchor-c0ffee00-200{year}0101T000000Z-node1.backup" for year in range(3)]
    for name in old:
        (kept.folder / name).touch()
    kept.run_until(lambda: old[1] not in kept.names)
    assert kept.names[:-1] == old[2:]


def test_a_folder_that_is_gone_is_said_once_and_used_again(keeping: Callable[..., Kept]) -> None:
    kept = keeping()
    kept.folder.rmdir()
    troubles = kept.archivist.failures
    kept.run_until(lambda: troubles.failed_at["folder"] > 0)
    first = troubles.failed_at["folder"]
    kept.run_until(lambda: troubles.failed_at["folder"] > first)
    complaint = f"cannot use the backup directory {kept.folder}: No such file or directory"
    assert kept.said == [f"{complaint}; create or mount it"] == [str(troubles)]
    kept.folder.mkdir()
    kept.run_until(lambda: bool(kept.names) and kept.archivist.newest is not None)
    assert kept.said[1] == f"the backup directory {kept.folder} is usable again"
    assert not troubles.current


def test_a_folder_that_does_not_answer_holds_nobody_up(
    keeping: Callable[..., Kept], monkeypatch: pytest.MonkeyPatch
) -> None:
    kept, answers, asked = keeping(), threading.Event(), []

    def look_into(*arguments: Any) -> BackupListing:  # noqa: ANN401
        asked.append(arguments)
        answers.wait()
        return folder.list_backups(*arguments)

    monkeypatch.setattr(scheduler, "LIST_TIMEOUT_SECONDS", 0.01)
    monkeypatch.setattr(scheduler, "list_backups", look_into)
    troubles = kept.archivist.failures
    kept.run_until(lambda: troubles.failed_at["folder"] > 0)
    first = troubles.failed_at["folder"]
    kept.run_until(lambda: troubles.failed_at["folder"] > first)
    assert kept.said == [f"cannot use the backup directory {kept.folder}: it does not respond"]
    assert len(asked) == 1
    monkeypatch.setattr(scheduler, "LIST_TIMEOUT_SECONDS", 30.0)
    answers.set()
    kept.run_until(lambda: kept.archivist.newest is not None)


def test_a_command_that_failed_is_run_again_until_it_succeeds(
    keeping: Callable[..., Kept], tmp_path: Path
) -> None:
    taken_to = tmp_path / "elsewhere"
    kept = keeping(command=("cp", "-t", str(taken_to)))
    kept.run_until(lambda: "command" in kept.archivist.failures.current)
    assert "the post-backup command failed: cp exited with 1: cp:" in kept.said[-1]
    mark, name = kept.names
    kept.begin_anew()
    taken_to.mkdir()
    kept.run_until(lambda: len(kept.names) == 1)
    assert mark == f".{name}.then"
    assert (taken_to / name).read_bytes() == (kept.folder / name).read_bytes()


def test_a_program_that_gets_nowhere_is_ended_and_holds_nobody_up(
    keeping: Callable[..., Kept], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """The silent worker stands for one that is blocked on a network file system."""
    silent = tmp_path / "worker.py"
    silent.write_text("import signal; signal.signal(15, signal.SIG_IGN); signal.pause()")
    monkeypatch.setattr(launcher, "__file__", str(silent))
    monkeypatch.setattr(launcher, "PROGRESS_TIMEOUT_SECONDS", 0.5)
    kept = keeping()
    kept.run_until(lambda: "backup" in kept.archivist.failures.current)
    assert kept.said == ["backup failed: no progress: the directory does not respond"]
    last = kept.archivist._launcher._previous
    assert last is not None
    assert last.wait_for_exit(10)
    assert kept.node.directory.snapshots._holds.total() == 0


def test_what_a_program_complains_of_is_passed_on(
    keeping: Callable[..., Kept], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    (tmp_path / "worker.py").write_text("import nothing_of_that_name")
    monkeypatch.setattr(launcher, "__file__", str(tmp_path / "worker.py"))
    kept = keeping()
    kept.run_until(lambda: "backup" in kept.archivist.failures.current)
    assert kept.said[0].startswith("backup failed: the backup process exited unexpectedly: Module")


def test_backups_from_the_future_do_not_push_out_good_ones(keeping: Callable[..., Kept]) -> None:
    """The node warns about them once."""
    kept = keeping(keep=3)
    old = [f"anchor-c0ffee00-{year}0101T000000Z-node1.backup" for year in (2001, 2002, 2998, 2999)]
    for name in old:
        (kept.folder / name).touch()
    kept.run_until(lambda: len(set(old) & set(kept.names)) == 2)
    assert kept.names[:-1] == old[:2]
    assert sum("dated in the future (2, up to" in line for line in kept.said) == 1
