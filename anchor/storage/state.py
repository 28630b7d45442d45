"""A generation of the state machine's data: RocksDB without a WAL.

After a crash it is as of its last flush, all of one write or nothing of it, and the raft log
replays the rest. One column family, so that a flush takes data and applied index together.
"""

from __future__ import annotations

from typing import TYPE_CHECKING
from weakref import WeakSet

from rocksdict import ReadOptions, WriteBatch

from anchor.storage import rocks
from anchor.storage.checkpoint import make_checkpoint
from anchor.storage.errors import translate
from anchor.storage.large_records import LARGE_RECORD_BYTES, LargeRecords
from anchor.storage.state_cache import StateCache
from anchor.system.failpoints import point

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from pathlib import Path

    from rocksdict import Rdict

    from anchor.storage.hard_links import Sharing


class RocksState:
    """The ``fsm.StateStore`` on disk.

    Hub-safe (µs): ``get``, ``write``. Blocking, GIL released, for a native thread: ``flush``,
    ``checkpoint``, ``compact``, ``close``.
    """

    def __init__(self, path: Path, *, create: bool = False, read_only: bool = False) -> None:
        self.path = path
        self._cache = StateCache()
        self._rocks = rocks.open_state(path, self._cache.cache, create=create, read_only=read_only)
        self._cache.fit(self.key_count())
        self._write_options = rocks.without_wal()
        self._buffer_bytes = rocks.sizes_on(path.parent).state_buffer_bytes
        self.large_records = LargeRecords()
        # Those who see it as it was at some moment.
        self.views: WeakSet[object] = WeakSet()

    def get(self, key: bytes) -> bytes | None:
        """Give the record at ``key``; raises CorruptionError rather than a damaged one."""
        try:
            record: bytes | None = self._rocks.get(key)
        except Exception as error:  # noqa: BLE001 - the binding raises nothing narrower
            raise translate(error, self.path) from None
        return record

    def get_many(self, keys: list[bytes]) -> list[bytes | None]:
        """Give the records at all these keys, as ``get`` does each, for two thirds of the cost."""
        try:
            records: list[bytes | None] = self._rocks.get(keys)  # type: ignore[arg-type,assignment]
        except Exception as error:  # noqa: BLE001 - as above
            raise translate(error, self.path) from None
        return records

    def write(self, changes: Mapping[bytes, bytes | None]) -> None:
        """Make all changes or none. Not durable before the next ``flush``."""
        batch = WriteBatch(raw_mode=True)
        put, delete = batch.put, batch.delete
        large = self.large_records
        large.discard(changes)
        large_changes: list[tuple[bytes, bytes]] = []
        for key, record in changes.items():
            if record is None:
                delete(key)
            elif len(record) < LARGE_RECORD_BYTES:
                put(key, record)
            else:
                large_changes.append((key, record))
        # The batch is one buffer that is copied whenever it grows, so the largest record goes last.
        for key, record in sorted(large_changes, key=lambda change: len(change[1])):
            put(key, record)
            large.note(key, record)
        point("apply.before")
        try:
            self._rocks.write(batch, self._write_options)
        except Exception as error:  # noqa: BLE001 - as above
            raise translate(error, self.path) from None
        point("apply.after")

    def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Give all keys that start with ``prefix``, from ``start`` on, in order, with records."""
        iterator = self._rocks.iter(ReadOptions())
        iterator.seek(max(prefix, start))
        while iterator.valid():
            key: bytes = iterator.key()
            if not key.startswith(prefix):
                return
            yield key, iterator.value()
            iterator.next()
        rocks.check_status(iterator, self.path)

    def flush(self) -> None:
        """Make all writes so far durable."""
        point("flush.before")
        rocks.flush(self._rocks, self.path)
        point("flush.after")
        self._cache.fit(self.key_count())

    def checkpoint(self, path: Path, sharing: Sharing) -> None:
        """Make ``path``, which must not exist, a copy of all that was flushed: hard links."""
        make_checkpoint(self.path, path, sharing)

    def backlog(self) -> float:
        """Return :func:`rocks.state_backlog`. Raises the error of a failed flush. Hub-safe."""
        backlog = rocks.state_backlog(self._rocks, self._buffer_bytes)
        if backlog >= 1:
            rocks.check_writable(self._rocks, self.path)
        return backlog

    def table_bytes(self) -> int:
        """Give how much the tables take on the disk. Hub-safe."""
        return rocks.measure(self._rocks, "live-sst-files-size")

    def unfinished_bytes(self) -> int:
        """Give how much a compaction that is under way has written. Hub-safe."""
        return rocks.unfinished_bytes(self.path, [self._rocks])

    def live_bytes(self) -> int:
        """Give about how much the data takes, less what was overwritten or deleted. Hub-safe.

        It knows of deletions only once they are compacted.
        """
        return rocks.measure(self._rocks, "estimate-live-data-size", "cur-size-all-mem-tables")

    def packing(self) -> float:
        """Give what tables take of the size of their records: they are compressed. Some µs."""
        return rocks.packing(self._rocks)

    def key_count(self) -> int:
        """Give about how many records there are; too many while some are overwritten. Hub-safe."""
        return rocks.measure(self._rocks, "estimate-num-keys")

    def is_within(self, size_bytes: int) -> bool:
        """Whether all records together take no more. Blocking: it reads them until it knows."""
        return rocks.is_within(self._rocks, self.path, size_bytes)

    def end_of_slice(self, start: bytes | None, slice_bytes: int) -> bytes | None:
        """Give up to which key to ``compact`` from ``start`` on, at this size; None: to the end."""
        return rocks.end_of_slice(self._rocks, start, slice_bytes)

    def compact(self, start: bytes | None = None, end: bytes | None = None) -> None:
        """Give the space of what was overwritten or deleted there back. Blocking, GIL released."""
        try:
            self._rocks.compact_range(start, end)
        except Exception as error:  # noqa: BLE001 - as above
            raise translate(error, self.path) from None

    def has_given_up(self) -> bool:
        """Whether RocksDB compacts nothing any more, though it does not say so. Hub-safe.

        One compaction ran out of room. It goes on once there is room for all that this one read, or
        when it is opened anew.
        """
        # The errors stay counted when it goes on. What was compacted all over is in one level.
        return (
            rocks.measure(self._rocks, "background-errors") > 0
            and len({table["level"] for table in self._rocks.live_files()}) > 1
        )

    def reopen(self) -> None:
        """Open it anew, while it has no ``views``; nobody may use it meanwhile.

        Blocks some ms, or a second where RocksDB has just given up.
        """
        self.flush()  # there is no other copy of what was not
        parts = [self._rocks]
        del self._rocks
        rocks.close(self.path, parts)
        self._rocks = rocks.open_state(self.path, self._cache.cache)

    def family(self) -> Rdict:
        """Give all there is, for reading. It may not outlive the state."""
        return self._rocks

    def close(self) -> None:
        """Flush and close. Nothing else may be called after it."""
        parts = [self._rocks]
        del self._rocks
        rocks.close(self.path, parts)
