"""Converts the live keys of an etcd snapshot, or of a member's ``snap/db``, to JSON lines.

The file is validated before anything is imported, and is read twice: first to find the location of
each key's latest change, then to read the values.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.etcd.snapshot.bbolt import SnapshotError
from anchor.etcd.snapshot.reader import OversizedKeys, SnapshotReader
from anchor.formats.text import ImportFormatError, binary_line

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from contextlib import AbstractContextManager
    from typing import BinaryIO

    from anchor.formats.text import Findings

    ProgressFactory = Callable[[str, int], AbstractContextManager[Callable[[int], None]]]
    """Takes the name and total bytes of a pass, and gives the function that counts its bytes."""

_SIZE_BITS = 32


class Snapshot:
    """The live keys of a snapshot. Raises ImportFormatError if any of them cannot be imported."""

    def __init__(self, file: BinaryIO, progress: ProgressFactory) -> None:
        try:
            self._reader = reader = SnapshotReader(file)
            with progress("checking", reader.size_bytes) as reader.on_read:
                reader.verify_hash()
            with progress("reading", reader.size_bytes) as reader.on_read:
                self._locations = _find_latest(reader)
        except SnapshotError as error:
            raise ImportFormatError(str(error)) from None

    @property
    def total_bytes(self) -> int:
        """The approximate total size of the JSON lines."""
        sizes = sum(location % (1 << _SIZE_BITS) for location in self._locations)
        return sizes * 4 // 3 + len(binary_line(b"", b"")) * len(self._locations)

    def lines(self, findings: Findings) -> Iterator[bytes]:
        """Yield one JSON line per key, in creation order."""
        for location in self._locations:
            try:
                record = self._reader.record_at(*divmod(location, 1 << _SIZE_BITS))
            except SnapshotError as error:  # the file has changed
                raise ImportFormatError(str(error)) from None
            if record.lease:
                findings.add_leased(record.key, record.lease)
            yield binary_line(record.key, record.value)


def _find_latest(reader: SnapshotReader) -> list[int]:
    """Return the location of each live key's latest change, as ``offset << 32 | size``."""
    latest: dict[bytes, int] = {}
    oversized = OversizedKeys()
    for change in reader.changes():
        oversized.add(change)
        if change.is_deletion:
            latest.pop(change.record.key, None)
        else:
            latest[change.record.key] = (change.offset << _SIZE_BITS) + change.size_bytes
    oversized.check()
    return list(latest.values())
