"""Atomic files and directories, and the journal of their changes."""

import errno
import itertools
import os
import shutil
import stat
import sys
import threading
from types import SimpleNamespace

import pytest

from anchor.agent.delivery import files
from anchor.agent.delivery.files import Destination, write_destination
from anchor.agent.delivery.journal import Journal
from anchor.agent.delivery.reconciler import RECHECK_SECONDS
from anchor.agent.delivery.target import DeliveryError
from anchor.system import fsync
from tests.support.syncs import SyncRecorder
from tests.support.waiting import eventually


def mode_of(path):
    return stat.S_IMODE(path.stat().st_mode)


def tree(root):
    return {str(p.relative_to(root)): p.read_bytes() for p in root.rglob("*") if p.is_file()}


def journal_of(path):
    return Journal(Destination(path, None, is_directory=True))


def deliver(path, content):
    journal = journal_of(path)
    with journal.opened():
        journal.install(content, is_final=True)
        journal.confirm(content)


@pytest.mark.parametrize(("mode", "modes"), [(None, (0o600, 0o700)), (0o664, (0o664, 0o755))])
def test_new_files_are_private_unless_a_mode_is_given(tmp_path, mode, modes):
    write_destination(tmp_path / "d", {"a/b": b""}, mode)
    assert (mode_of(tmp_path / "d/a/b"), mode_of(tmp_path / "d/a")) == modes
    assert mode_of(tmp_path / "d") == modes[1]


def test_a_file_keeps_its_mode_owner_and_symbolic_link(tmp_path):
    real, link = tmp_path / "real", tmp_path / "link"
    link.symlink_to("real")
    write_destination(link, b"old", 0o640)
    owner = (1234, 5678) if os.geteuid() == 0 else (os.geteuid(), os.getegid())
    os.chown(real, *owner)
    write_destination(link, b"new", 0o666)
    assert link.is_symlink()
    assert tree(tmp_path) == {"real": b"new", "link": b"new"}
    assert (mode_of(real), real.stat().st_uid, real.stat().st_gid) == (0o640, *owner)


def test_a_reader_never_sees_a_part_of_a_file(tmp_path):
    path, contents = tmp_path / "f", [b"a" * 300_000, b"b" * 500_000]
    write_destination(path, contents[1])
    writer = threading.Thread(target=lambda: [write_destination(path, c) for c in contents * 5])
    writer.start()
    seen = {path.read_bytes()}
    while writer.is_alive():
        seen.add(path.read_bytes())
    assert seen <= set(contents)


def test_all_files_are_durable_before_the_first_is_renamed(tmp_path, monkeypatch):
    write_destination(tmp_path, {"a": b"1", "b": b"1"})
    seen = []
    monkeypatch.setattr(fsync, "sync", lambda _: seen.append((tmp_path / "a").read_bytes()))
    write_destination(tmp_path, {"a": b"2", "b": b"2"})
    assert seen == [b"1", b"1", b"2"]  # both files, and then the directory


def test_a_directory_loses_only_the_files_of_deleted_keys(tmp_path):
    root = tmp_path / "d"
    deliver(root, {"a": b"1", "x/y/z": b"1", "shared/key": b"1", "same": b"1"})
    (root / "shared/other").write_bytes(b"theirs")
    inode = (root / "same").stat().st_ino
    deliver(root, {"a/b": b"2", "x": b"2", "same": b"1"})
    assert tree(root) == {"a/b": b"2", "x": b"2", "same": b"1", "shared/other": b"theirs"}
    assert (root / "same").stat().st_ino == inode


def test_the_next_start_takes_back_an_unfinished_installation(tmp_path):
    root, before = tmp_path / "d", {"a": b"1", "gone": b"\xff"}
    deliver(root, before)
    (root / "gone").chmod(0o644)
    (root / "theirs").write_bytes(b"theirs")
    with (journal := journal_of(root)).opened():
        journal.install({"a": b"2", "new": b"2", "theirs": b"2"}, is_final=True)
    (root / ".anchor-1-0.d").write_bytes(b"a part")
    with journal_of(root).opened():
        assert tree(root) == before | {"theirs": b"theirs"}
    assert mode_of(root / "gone") == 0o644
    deliver(root, {})
    assert tree(tmp_path) == {"d/theirs": b"theirs"}


@pytest.mark.parametrize("name", ["link/x", "../x", ".anchor-d.state"])
def test_no_name_leaves_the_directory_or_replaces_the_journal(tmp_path, name):
    (tmp_path / "d").mkdir()
    (tmp_path / "d/link").symlink_to(tmp_path)
    with pytest.raises(DeliveryError, match=r"lead out of the directory|reserved"):
        write_destination(tmp_path / "d", {"a": b"", name: b""})
    assert [files for _, _, files in os.walk(tmp_path) if files] == []


def test_a_damaged_journal_is_named(tmp_path):
    (tmp_path / ".anchor-d.state").write_text("[")
    with pytest.raises(DeliveryError, match=r"\.anchor-d\.state is damaged; remove it"):
        deliver(tmp_path / "d", {})


MANY_FILES = {f"{number}/file": b"new" for number in range(4 * files.SYNC_THREADS)}


def test_the_syncs_of_many_files_overlap_and_all_are_durable(tmp_path, monkeypatch):
    recorder, sync = SyncRecorder(monkeypatch), fsync.sync
    together = threading.Barrier(files.SYNC_THREADS, timeout=30)

    def sync_together(descriptor):
        if stat.S_ISREG(os.fstat(descriptor).st_mode):
            together.wait()
        sync(descriptor)

    monkeypatch.setattr(fsync, "sync", sync_together)
    write_destination(tmp_path / "d", MANY_FILES)
    assert (tree(tmp_path / "d"), recorder.unsynced(tmp_path / "d")) == (MANY_FILES, [])


@pytest.fixture(params=[0, 2, sys.maxsize], ids=["no thread", "two threads", "no limit"])
def limited_threads(request, monkeypatch):
    """Let only so many threads start, as systemd's TasksMax or a container's limit does."""
    numbers, start = itertools.count(), threading.Thread.start

    def start_within_limit(thread):
        if next(numbers) >= request.param:
            raise RuntimeError("can't start new thread")
        start(thread)

    monkeypatch.setattr(threading.Thread, "start", start_within_limit)


@pytest.mark.usefixtures("limited_threads")
def test_many_files_are_written_with_any_number_of_threads(tmp_path, monkeypatch):
    recorder = SyncRecorder(monkeypatch)
    write_destination(tmp_path / "d", MANY_FILES)
    assert (tree(tmp_path / "d"), recorder.unsynced(tmp_path / "d")) == (MANY_FILES, [])


@pytest.mark.usefixtures("limited_threads")
def test_a_full_disk_changes_none_of_many_files(tmp_path, monkeypatch):
    write_destination(tmp_path, old := dict.fromkeys(MANY_FILES, b"old"))
    numbers = itertools.count()

    def fail_once(_descriptor):
        if next(numbers) == len(MANY_FILES) // 2:
            raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(fsync, "sync", fail_once)
    with pytest.raises(DeliveryError, match="free some space"):
        write_destination(tmp_path, MANY_FILES)
    assert tree(tmp_path) == old


class IdleDirectory:
    """A destination that is compared in virtual time. ``reads`` has the paths of the last pass."""

    def __init__(self, path, monkeypatch):
        self.path, self.now, self.reads = path, 0.0, []
        read_bytes = files.read_bytes
        monkeypatch.setattr(files, "clock", lambda: self.now)
        monkeypatch.setattr(
            files, "read_bytes", lambda *call: self.reads.append(call[0]) or read_bytes(*call)
        )
        self.destination = Destination(path, None, is_directory=True)
        self.content = {f"a/b{number // 10}/{number}": b"good" for number in range(30)}
        self.destination.write(self.destination.files_of(self.content))

    def compare_after(self, *pauses):
        """Compare after each of these seconds, and return the names that differ in the end."""
        for seconds in pauses:
            self.now += seconds
            self.reads.clear()
            found = self.destination.differences(self.destination.files_of(self.content))
        return list(found)


@pytest.fixture
def idle(tmp_path, monkeypatch):
    return IdleDirectory(tmp_path / "d", monkeypatch)


@pytest.fixture
def frozen_timestamps(monkeypatch):
    """Make all changes happen within the granularity of the file system's clock."""
    lstat = os.lstat

    def coarse(path):
        status = lstat(path)
        fields = {name: getattr(status, name) for name in dir(status) if name.startswith("st_")}
        return SimpleNamespace(**fields | {"st_mtime_ns": 0, "st_ctime_ns": 0})

    monkeypatch.setattr(os, "lstat", coarse)


def test_an_idle_pass_reads_no_file_and_checks_each_path_once(idle, monkeypatch):
    idle.compare_after(0, RECHECK_SECONDS)
    paths, lstat = [], os.lstat
    monkeypatch.setattr(os, "lstat", lambda path: paths.append(path) or lstat(path))
    assert (idle.compare_after(RECHECK_SECONDS), idle.reads) == ([], [])
    assert len(paths) == len(set(paths))


def edit_and_restore_the_time(path):
    before = path.stat()

    def edit():
        path.write_bytes(b"evil")
        os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))
        return path.stat().st_ctime_ns != before.st_ctime_ns

    eventually("the file system's clock advances, as the virtual one has", edit)


def replace_and_keep_the_time(path):
    (other := path.with_name("other")).write_bytes(b"evil")
    shutil.copystat(path, other)
    other.replace(path)


def replace_by_a_directory(path):
    path.unlink()
    path.mkdir()


@pytest.mark.parametrize(
    "damage",
    [edit_and_restore_the_time, replace_and_keep_the_time, replace_by_a_directory, os.unlink],
)
def test_an_idle_pass_finds_a_damaged_file(idle, damage):
    idle.compare_after(0, RECHECK_SECONDS, RECHECK_SECONDS)
    damage(idle.path / "a/b0/1")
    assert idle.compare_after(RECHECK_SECONDS) == ["a/b0/1"]
    assert idle.compare_after(RECHECK_SECONDS, RECHECK_SECONDS) == ["a/b0/1"]


def test_an_idle_pass_finds_a_changed_key(idle):
    idle.compare_after(0, RECHECK_SECONDS, RECHECK_SECONDS)
    idle.content["a/b0/1"] = b"next"
    assert idle.compare_after(0) == ["a/b0/1"]


def test_an_idle_pass_rejects_a_directory_that_has_become_a_link(idle, tmp_path):
    idle.compare_after(0, RECHECK_SECONDS, RECHECK_SECONDS)
    (idle.path / "a").rename(tmp_path / "elsewhere")
    (idle.path / "a").symlink_to(tmp_path / "elsewhere")
    with pytest.raises(DeliveryError, match="symbolic link"):
        idle.compare_after(RECHECK_SECONDS)


def test_a_new_mode_shows_at_once(idle):
    idle.compare_after(0, RECHECK_SECONDS, RECHECK_SECONDS)
    (idle.path / "a/b0/1").chmod(0o644)
    assert idle.destination.modes_of(["a/b0/0", "a/b0/1", "a/b0"]) == [0o600, 0o644, 0]


@pytest.mark.usefixtures("frozen_timestamps")
def test_an_edit_within_the_granularity_of_the_timestamps_is_found(idle):
    idle.compare_after(0, 1, 1)
    (idle.path / "a/b0/1").write_bytes(b"evil")
    assert idle.compare_after(RECHECK_SECONDS) == ["a/b0/1"]


@pytest.mark.usefixtures("frozen_timestamps")
def test_an_edit_that_changes_no_timestamp_is_found_eventually(idle):
    idle.compare_after(0, RECHECK_SECONDS)
    (idle.path / "a/b0/1").write_bytes(b"evil")
    assert idle.compare_after(RECHECK_SECONDS) == []
    assert idle.compare_after(files.REREAD_SECONDS) == ["a/b0/1"]
