"""Backup downloads: their limit, and their end when the node stops."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import gevent
import gevent.event
import pytest

from anchor.backup.file_format import BackupReader
from anchor.node.reads.downloads import MAX_BACKUPS, Downloads
from anchor.replica.errors import NoLeader, Overloaded, Stopping
from anchor.storage import DataDirectory
from tests.support.storage.builders import opened
from tests.support.storage.snapshots import grow


@contextmanager
def backups_of(path: Path) -> Iterator[tuple[Downloads, DataDirectory]]:
    """Yield the downloads of a node that has applied 30 entries."""
    with opened(path) as directory:
        grow(directory, 30)
        backups = Downloads(directory, "1.2.3")
        yield backups, directory
        backups.abort_all(timeout_seconds=5.0)


def verified(content: bytes) -> BackupReader:
    """Read and verify a whole backup."""
    rest = memoryview(content)

    def read(size: int) -> bytes:
        nonlocal rest
        chunk, rest = bytes(rest[:size]), rest[size:]
        return chunk

    reader = BackupReader(read, "backup")
    reader.verify()
    return reader


def test_stream_is_a_backup_of_the_state_when_it_began(tmp_path: Path) -> None:
    with backups_of(tmp_path / "d") as (backups, directory):
        stream = backups.begin()
        grow(directory, 40)
        reader = verified(b"".join(stream))
        stream.close()
        assert reader.header.last_included_index == 30
        assert reader.header.version == "1.2.3"
        assert reader.header.node_id == directory.identity.node_id
        assert reader.header.created.startswith("20")
        assert reader.header.created.endswith("Z")


def test_concurrent_downloads_are_limited_and_closing_twice_frees_one_slot(tmp_path: Path) -> None:
    with backups_of(tmp_path / "d") as (backups, _):
        streams = [backups.begin() for _ in range(MAX_BACKUPS)]
        with pytest.raises(Overloaded, match="already being downloaded"):
            backups.begin()
        streams[0].close()
        streams[0].close()
        backups.begin()
        with pytest.raises(Overloaded):
            backups.begin()


def test_node_that_has_applied_nothing_rejects_backups(tmp_path: Path) -> None:
    """An empty backup would be mistaken for the cluster's data."""
    with opened(tmp_path / "d") as directory:
        backups = Downloads(directory, "0")
        for _ in range(MAX_BACKUPS + 1):  # a rejected backup takes no slot
            with pytest.raises(NoLeader, match="has not received any of the cluster's data"):
                backups.begin()


def test_shutdown_fails_open_streams_and_releases_the_directory(tmp_path: Path) -> None:
    with backups_of(tmp_path / "d") as (backups, _):
        stream = backups.begin()
        assert next(stream)
        backups.abort_all(timeout_seconds=1.0)
        with pytest.raises(Stopping, match="was aborted"):
            next(stream)
        stream.close()
    with opened(tmp_path / "d") as directory:
        assert directory.log.last_index() == 30


def test_shutdown_waits_for_a_read_in_progress(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """RocksDB must not be closed during a read."""
    with backups_of(tmp_path / "d") as (backups, _):
        stream = backups.begin()
        release, order = gevent.event.Event(), []
        read = stream._backup.read

        class SlowPool:
            """A thread pool whose call blocks until the test releases it."""

            def apply(self, call: object) -> bytes:
                assert call == read
                release.wait()
                order.append("read")
                return read()

        monkeypatch.setattr(gevent.get_hub(), "threadpool", SlowPool())
        reader = gevent.spawn(next, stream)
        gevent.sleep(0)

        def abort() -> None:
            backups.abort_all(timeout_seconds=5.0)
            order.append("ended")

        aborting = gevent.spawn(abort)
        gevent.sleep(0)
        release.set()
        chunk = reader.get(timeout=5.0)
        aborting.get(timeout=5.0)
        assert order == ["read", "ended"]
        assert chunk.startswith(b"\x89anchor")
