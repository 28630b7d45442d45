"""A shared directory in which no file can be removed, because a dead host has used them all."""

from __future__ import annotations

import os
import stat
import threading
from functools import partial
from pathlib import Path

import pytest

from anchor.node.witness.stores import cleaner, directory
from anchor.node.witness.stores.directory import RECORD_DIRECTORY, DirectoryBackend
from anchor.node.witness.stores.probing import probe_backend
from anchor.system import fsync
from tests.support.waiting import READY_SECONDS


class DeadHost:
    """Blocks each change to a file. Like the kernel, it locks the file's directory meanwhile."""

    def __init__(self, monkeypatch):
        self.blocked_threads, self.has_blocked = set(), threading.Event()
        self._monkeypatch = monkeypatch
        self._locked, self._has_expired = set(), threading.Event()
        monkeypatch.setattr(cleaner, "BLOCKED_SECONDS", 0.0)
        for name in ("rename", "replace", "unlink", "link", "chmod"):
            monkeypatch.setattr(os, name, partial(self._change, getattr(os, name)))
        for name in ("listdir", "utime", "mkdir", "rmdir", "open"):
            monkeypatch.setattr(os, name, partial(self._access, getattr(os, name)))

    def expire_lease(self):
        self._has_expired.set()
        self._monkeypatch.setattr(cleaner, "BLOCKED_SECONDS", READY_SECONDS)
        directory.CLEANER.wait()

    def _change(self, call, path, *arguments, **options):
        if stat.S_ISREG(os.lstat(path, dir_fd=options.get("dir_fd")).st_mode):
            self._locked.add(Path(path).parent)
        return self._access(call, path, *arguments, **options)

    def _access(self, call, path, *arguments, **options):
        if not self._has_expired.is_set() and self._locked & {Path(path), Path(path).parent}:
            assert threading.current_thread().daemon, f"{call.__name__} waits for {path}"
            self.blocked_threads.add(threading.current_thread())
            self.has_blocked.set()
            self._has_expired.wait()
        return call(path, *arguments, **options)


@pytest.fixture
def record(tmp_path, monkeypatch):
    monkeypatch.setattr(fsync, "sync", lambda _: None)
    created = DirectoryBackend(tmp_path)
    created.create(b"0")
    return created


@pytest.fixture
def dead_host(monkeypatch):
    directory.CLEANER.wait()
    host = DeadHost(monkeypatch)
    yield host
    host.expire_lease()


def test_swaps_continue_with_one_blocked_thread_that_cleans_up_later(tmp_path, record, dead_host):
    for number in range(cleaner.MAX_PENDING + 3):
        tag = record.read().tag
        assert record.swap(tag, b"%d" % number)
        assert dead_host.has_blocked.wait(READY_SECONDS)
        assert not record.swap(tag, b"late")
    assert len(dead_host.blocked_threads) == 1
    stored = record.read()
    dead_host.expire_lease()
    assert record.read() == stored
    assert len([*(tmp_path / RECORD_DIRECTORY).rglob("*")]) == 2


def test_a_record_can_be_deleted_and_created_again(tmp_path, record, dead_host):
    record.delete()
    assert record.read() is None
    assert record.create(b"new")
    assert not record.create(b"late")
    dead_host.expire_lease()
    assert record.read().data == b"new"
    assert [path.name for path in tmp_path.iterdir()] == [RECORD_DIRECTORY]


def test_setup_does_not_wait_for_abandoned_files_or_its_probe(tmp_path, record, dead_host):
    suffix = f".probe-{'0' * 16}"
    record.sibling(suffix).create(b"abandoned")
    os.utime(tmp_path / f"{RECORD_DIRECTORY}{suffix}", (0, 0))
    record.prepare()
    probe_backend(record)
    dead_host.expire_lease()
    assert [path.name for path in tmp_path.iterdir()] == [RECORD_DIRECTORY]


def test_a_deletion_on_healthy_storage_leaves_nothing(tmp_path, record, monkeypatch):
    monkeypatch.setattr(cleaner, "BLOCKED_SECONDS", READY_SECONDS)
    assert record.swap(record.read().tag, b"1")
    record.delete()
    assert not any(tmp_path.iterdir())


def test_an_unexpected_error_does_not_stop_later_removals(caplog):
    removed = threading.Event()
    directory.CLEANER.submit(lambda: 1 / 0)
    directory.CLEANER.submit(removed.set)
    assert removed.wait(60)
    assert "ZeroDivisionError" in caplog.text
