"""The backup worker: a file that is complete or absent, and the post-backup command."""

from __future__ import annotations

import dataclasses
import os
import sys
from hashlib import sha256
from pathlib import Path
from typing import Any

import pytest

from anchor.backup.file_format import BackupReader
from anchor.backup.locations import open_location
from anchor.backup.scheduled import verified_write
from anchor.backup.scheduled.task import ProgressReporter, Task
from anchor.backup.scheduled.worker import run_task
from tests.support.storage.builders import opened
from tests.support.storage.snapshots import grow
from tests.support.syncs import SyncRecorder

NAME, MARKER = "new.backup", ".new.backup.then"


@pytest.fixture(scope="module")
def state(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A snapshot of 30 entries."""
    with opened(tmp_path_factory.mktemp("node") / "d") as directory:
        grow(directory, 30)
        return directory.create_snapshot().path / "state"


@pytest.fixture
def task(tmp_path: Path, state: Path) -> Task:
    """A task for that snapshot, in a directory that already has files."""
    for name in ("part", "old", "other"):
        (tmp_path / name).touch()
    return Task(
        str(tmp_path), NAME, state=str(state), cluster_id="c", timeline="c", node_id="node1",
        created="2026-01-02T12:00:00Z", version="1.2.3", data_directory=str(tmp_path),
        leftovers=("part", "gone"), expired=("old",),
    )  # fmt: skip


def run_and_collect(task: Task, **changes: Any) -> list[dict[str, Any]]:
    """Run the task with these changes; return its reports, except for the heartbeats."""
    reports: list[dict[str, Any]] = []
    run_task(
        dataclasses.replace(task, **changes),
        lambda **output: reports.append(output) if output else None,
    )
    return reports


def names(task: Task) -> set[str]:
    """Return the file names in the task's directory."""
    return {path.name for path in task.path.parent.iterdir()}


def python(program: str) -> tuple[str, ...]:
    """Return a command that runs this Python program."""
    return (sys.executable, "-c", program)


def test_backup_is_valid_and_expired_files_are_deleted(task: Task) -> None:
    """It has the format of ``snapshot save``, and the snapshot is left unchanged."""
    read, made, retention, done = run_and_collect(task)
    assert (read, retention, done) == ({"read": True}, {"retention": ""}, {"done": True})
    assert made == {
        "made": {"address": str(task.path), "size_bytes": task.path.stat().st_size, "index": 30}
    }
    with task.path.open("rb") as file:
        reader = BackupReader(file.read, "it")
        reader.verify()
    assert (reader.header.cluster_id, reader.header.created) == ("c", task.created)
    assert names(task) == {NAME, "other"}
    assert not list(Path(task.state).glob("LOG*"))


def test_backup_is_durable_before_older_ones_are_deleted(
    task: Task, monkeypatch: pytest.MonkeyPatch
) -> None:
    syncs, seen = SyncRecorder(monkeypatch), []

    def report(**output: object) -> None:
        if "made" in output:
            seen.append((syncs.unsynced(task.path), "old" in names(task)))

    run_task(task, report)
    assert seen == [([], True)]


def test_corruption_on_write_fails_the_backup_and_keeps_older_ones(
    task: Task, monkeypatch: pytest.MonkeyPatch
) -> None:
    verify = verified_write.verify

    def damage(path, *arguments):
        with path.open("r+b") as file:
            file.seek(200)
            file.write(b"\0\0\0")
        verify(path, *arguments)

    monkeypatch.setattr(verified_write, "verify", damage)
    failed = run_and_collect(task)[-1]
    assert failed["failed"] == "backup"
    assert "verification failed" in failed["reason"]
    assert names(task) == {"old", "other"}


@pytest.mark.system
def test_upload_is_announced_and_its_command_gets_the_url(task, s3, monkeypatch) -> None:
    location, verify, seen = open_location(s3.address), verified_write._compare, []
    location.create("old", [])

    def list_and_verify(*digests):
        seen.extend(each.name for each in location.list("."))
        verify(*digests)

    monkeypatch.setattr(verified_write, "_compare", list_and_verify)
    command = python(f"import sys; assert sys.argv[1] == '{s3.address}/{NAME}'")
    assert run_and_collect(task, location=s3.address, command=command)[-1] == {"done": True}
    assert seen == [f".{NAME}.{os.getpid()}.part", MARKER]
    assert [each.name for each in location.list()] == [NAME]


@pytest.mark.system
def test_upload_that_differs_is_deleted_and_older_ones_are_kept(task, s3, monkeypatch) -> None:
    location = open_location(s3.address)
    location.create("old", [])
    monkeypatch.setattr(type(location), "read", lambda *_: iter([b"other"]))
    assert "verification failed" in run_and_collect(task, location=s3.address)[-1]["reason"]
    assert [each.name for each in location.list()] == ["old"]


def test_verification_updates_the_modification_time(tmp_path: Path) -> None:
    """Otherwise a large backup would look abandoned for minutes."""
    path = tmp_path / "part"
    path.write_bytes(b"all of it")
    os.utime(path, (0, 0))
    verified_write.verify(path, sha256(b"all of it").digest(), ProgressReporter(lambda: None))
    assert path.stat().st_mtime >= tmp_path.stat().st_mtime


def test_backup_does_not_use_the_reserve_of_the_data_disk(task: Task) -> None:
    failed = run_and_collect(task, reserve_bytes=1 << 60)[-1]
    assert (failed["failed"], "not enough free space" in failed["reason"]) == ("backup", True)
    assert names(task) == {"old", "other"}


def test_missing_directory_is_reported_with_its_path(task: Task) -> None:
    (failed,) = run_and_collect(task, location="/gone", leftovers=())
    assert (failed["failed"], failed["reason"]) == ("backup", "No such file or directory")
    assert failed["output"].startswith("/gone")


@pytest.mark.system
def test_retention_failure_is_reported_but_keeps_the_new_backup(task: Task) -> None:
    """Without the report, the directory would fill up unnoticed."""
    (task.path.parent / "folder").mkdir()
    _, made, retention, done = run_and_collect(task, expired=("folder",), command=python(""))
    assert "made" in made
    assert (retention, done) == ({"retention": "Is a directory"}, {"done": True})
    assert names(task) == {NAME, "folder", "old", "other"}


@pytest.mark.system
def test_command_receives_the_path_and_runs_without_a_shell(task: Task) -> None:
    copy = "import shutil, sys; assert sys.argv[1] == '$HOME *'; shutil.copy(sys.argv[2], 'copy')"
    program = f"import os; os.chdir({task.location!r}); {copy}"
    assert run_and_collect(task, command=(*python(program), "$HOME *"))[-1] == {"done": True}
    assert names(task) == {NAME, "copy", "other"}


@pytest.mark.system
@pytest.mark.parametrize(
    ("command", "reason", "output"),
    [
        (python("print('no\\nway'); raise SystemExit(3)"), "exited with 3", "no way"),
        (python("import os; os.kill(os.getpid(), 9)"), "was killed by signal 9", ""),
        (("/no/such program",), "cannot be started: No such file or directory", ""),
    ],
)
def test_failed_command_leaves_a_marker_until_it_succeeds(
    task: Task, command: tuple[str, ...], reason: str, output: str
) -> None:
    """The backup exists anyway, and the command's output is reported on one line."""
    failed = run_and_collect(task, command=command)[-1]
    assert failed == {"failed": "command", "reason": f"{command[0]} {reason}", "output": output}
    assert names(task) == {NAME, MARKER, "other"}
    assert run_and_collect(task, state="", command=python("")) == [{"done": True}]
    assert names(task) == {NAME, "other"}


@pytest.mark.system
def test_command_timeout_kills_its_children_too(task: Task) -> None:
    """Its output is complete only because no child still holds the pipe."""
    command = ("sh", "-c", "(echo waits; sleep 1000) & wait")  # Python could take 2 s to start.
    (failed,) = run_and_collect(task, state="", command=command, command_timeout_seconds=2)
    assert failed["reason"] == "sh took longer than 2 s"
    assert failed["output"] == "waits"
