"""A log entry and its encoding, which is the same on disk and on the wire."""

from __future__ import annotations

import struct
from dataclasses import dataclass
from enum import IntEnum
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

_HEADER = struct.Struct(">BQ")  # kind, term; the payload follows


class EntryKind(IntEnum):
    """The type of an entry's payload. The numbers are part of the disk and wire formats."""

    NOOP = 0
    COMMAND = 1
    CONFIGURATION = 2


_KINDS = {int(kind): kind for kind in EntryKind}


@dataclass(slots=True)  # not frozen, which would slow down every request
class Entry:
    """A log entry. ``kind`` determines how ``payload`` is interpreted."""

    index: int
    term: int
    kind: EntryKind
    payload: bytes

    @property
    def size_bytes(self) -> int:
        """The length of the encoded entry."""
        return _HEADER.size + len(self.payload)

    def encode(self) -> bytes:
        """Encode the kind (1 byte), the term (8 bytes, big-endian) and the payload.

        The index is omitted: it is the key on disk, and follows from ``prev_log_index`` on the
        wire.
        """
        return _HEADER.pack(self.kind, self.term) + self.payload

    def encode_header(self) -> bytes:
        """Return the part of ``encode`` that precedes the payload."""
        return _HEADER.pack(self.kind, self.term)

    @classmethod
    def decode(cls, index: int, encoded: bytes | memoryview) -> Entry:
        """Parse the output of ``encode``. Raises ValueError for invalid input."""
        if len(encoded) < _HEADER.size:
            raise ValueError(f"entry {index}: {len(encoded)} bytes are too few for an entry")
        kind, term = _HEADER.unpack_from(encoded)
        if kind not in _KINDS:
            raise ValueError(f"entry {index}: unknown entry kind {kind}")
        return cls(index, term, _KINDS[kind], bytes(encoded[_HEADER.size :]))


def size_of(entries: Sequence[Entry]) -> int:
    """Return the total encoded size of the entries in bytes."""
    size_bytes = _HEADER.size * len(entries)
    for entry in entries:
        size_bytes += len(entry.payload)
    return size_bytes


def limit_size(entries: Iterable[Entry], max_bytes: int) -> list[Entry]:
    """Return the longest prefix that fits in ``max_bytes``, but at least one entry if any."""
    selected: list[Entry] = []
    size_bytes = 0
    for entry in entries:
        size_bytes += entry.size_bytes
        if selected and size_bytes > max_bytes:
            break
        selected.append(entry)
    return selected
