"""An external merge sort of byte strings that does not block the event loop.

Entries are sorted in runs, which are kept in memory up to a limit and then in an unnamed
temporary file. A merge holds one block of each run, which is less than 1% of its size.
"""

from __future__ import annotations

import marshal
from heapq import merge
from tempfile import SpooledTemporaryFile
from typing import TYPE_CHECKING, cast

from gevent import get_hub

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path


RUN_BYTES = 2 << 20  # sorting this much takes about 5 ms
BLOCK_BYTES = 16 << 10
MEMORY_BYTES = 8 << 20
_OBJECT_BYTES = 48  # the memory that an entry takes besides its content


class ExternalSort:
    """``add`` all entries, iterate any number of times, and ``close``. Raises OSError."""

    def __init__(self, directory: Path, maybe_yield: Callable[[], object]) -> None:
        self._file = SpooledTemporaryFile(MEMORY_BYTES, dir=str(directory))  # noqa: SIM115
        self._maybe_yield = maybe_yield
        self._pending: list[bytes] = []
        self._pending_bytes = 0
        self._runs: list[tuple[int, list[int]]] = []  # each run's offset and its blocks' sizes
        self._end = 0

    def add(self, entry: bytes) -> None:
        self._pending.append(entry)
        self._pending_bytes += len(entry) + _OBJECT_BYTES
        if self._pending_bytes >= RUN_BYTES:
            self._store_run()

    def __iter__(self) -> Iterator[bytes]:
        self._pending.sort()
        for entry in merge(self._pending, *(self._read_run(*run) for run in self._runs)):
            yield entry
            self._maybe_yield()

    def close(self) -> None:
        """Delete the file, without waiting for the disk."""
        get_hub().threadpool.spawn(_return_error, self._file.close)

    def _store_run(self) -> None:
        entries, self._pending, self._pending_bytes = sorted(self._pending), [], 0
        self._maybe_yield()
        blocks, start, size = [], 0, 0
        for end, entry in enumerate(entries, 1):
            size += len(entry) + _OBJECT_BYTES
            if size >= BLOCK_BYTES or end == len(entries):
                blocks.append(marshal.dumps(entries[start:end]))
                start, size = end, 0
        self._runs.append((self._end, [*map(len, blocks)]))
        content = b"".join(blocks)
        self._end += len(content)

        def write() -> bytes:
            self._file.write(content)
            self._file.flush()
            return b""

        _in_thread(write)

    def _read_run(self, offset: int, block_sizes: list[int]) -> Iterator[bytes]:
        def read() -> bytes:
            self._file.seek(offset)
            return self._file.read(size)

        for size in block_sizes:
            yield from marshal.loads(_in_thread(read))  # noqa: S302 - written by this object
            offset += size


def _in_thread(call: Callable[[], bytes]) -> bytes:
    result = get_hub().threadpool.apply(_return_error, (call,))
    if isinstance(result, Exception):
        raise result
    return cast("bytes", result)


def _return_error(call: Callable[[], object]) -> object:
    """Return an error instead of raising it, for which the thread pool would print a traceback."""
    try:
        return call()
    except (OSError, ValueError) as error:  # ValueError: the file was closed in the meantime
        return error
