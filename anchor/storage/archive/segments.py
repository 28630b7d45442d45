"""The format of a segment, which holds consecutive committed log entries, and of a gap record.

========  ======================================================================================
preamble  8 bytes ``89 "ancseg" 0a``, 2 bytes segment format, 4 bytes length of the header
header    JSON: ``name`` (without ``.age``), ``cluster_id``, ``digest``
entries   one zlib stream; for each entry its length (4 bytes) and its encoding in the Raft log
checksum  SHA-256 of everything before it
========  ======================================================================================

All integers are big-endian. A segment is small, so it is encoded and verified in memory. Encryption
wraps the whole segment.
"""

from __future__ import annotations

import json
import struct
import zlib
from dataclasses import asdict, dataclass, replace
from hashlib import sha256
from typing import TYPE_CHECKING

from anchor.raft import Entry
from anchor.storage.errors import StorageError

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from anchor.storage.archive.segment_names import SegmentName

SEGMENT_FORMAT = 1
MAGIC = b"\x89ancseg\n"
SEGMENT_BYTES = 4 << 20
"""A writer starts no further entry once a segment's entries have this size."""
MAX_SEGMENT_BYTES = 32 << 20
"""No valid segment is larger, compressed or not. Readers reject more than this."""

_PREAMBLE = struct.Struct(">8sHI")
_LENGTH = struct.Struct(">I")
_CHECKSUM_BYTES = 32
_SAMPLE_BYTES = 16 << 10


class SegmentError(StorageError):
    """A segment is corrupt or misnamed, or is not a segment. The message starts with its name."""


@dataclass(frozen=True, slots=True)
class Segment:
    """The entries from ``name.first_index`` to ``name.last_index``.

    ``digest`` is the state machine's after the last entry. It is empty where a backlog was cut at
    an entry whose state the node no longer knew; the next digest then covers these entries too.
    """

    name: SegmentName
    cluster_id: str
    digest: bytes
    entries: Sequence[Entry]


def encode_segment(segment: Segment, *, compress: bool = True) -> bytes:
    """Return the content of a segment, before any encryption."""
    fields = {
        "name": _plain_name(segment.name),
        "cluster_id": segment.cluster_id,
        "digest": segment.digest.hex(),
    }
    header = json.dumps(fields, sort_keys=True).encode()
    preamble = _PREAMBLE.pack(MAGIC, SEGMENT_FORMAT, len(header))
    packed = pack_entries(segment.entries)
    level = 1 if compress and not _is_random(packed) else 0
    content = preamble + header + zlib.compress(packed, level)
    return content + sha256(content).digest()


def decode_segment(name: SegmentName, content: bytes) -> Segment:
    """Verify and parse the (decrypted) segment that is stored as ``name``. Raises SegmentError.

    The caller must compare ``cluster_id``, of which the name has only the beginning.
    """
    try:
        return _decode(name, memoryview(content))
    except ValueError as error:
        raise SegmentError(f"{name}: {error}") from None


def _decode(name: SegmentName, content: memoryview) -> Segment:
    if len(content) < _PREAMBLE.size + _CHECKSUM_BYTES or content[: len(MAGIC)] != MAGIC:
        raise ValueError("it is not a segment, or is truncated")
    if sha256(content[:-_CHECKSUM_BYTES]).digest() != content[-_CHECKSUM_BYTES:]:
        raise ValueError("its checksum is wrong, so it was altered or truncated")
    _, version, header_bytes = _PREAMBLE.unpack_from(content)
    if version != SEGMENT_FORMAT:
        raise ValueError(f"it has format {version}; read it with a newer version of anchor")
    body_start = _PREAMBLE.size + header_bytes
    try:
        fields = json.loads(bytes(content[_PREAMBLE.size : body_start]))
        written_as, cluster_id = fields["name"], str(fields["cluster_id"])
        digest = bytes.fromhex(fields["digest"])
    except (KeyError, RecursionError, TypeError, ValueError):
        raise ValueError("its header is invalid") from None
    if written_as != _plain_name(name):
        raise ValueError(f"it was written under another name, {written_as!r:.200}")
    packed = _decompress(content[body_start:-_CHECKSUM_BYTES])
    entries = list(unpack_entries(name.first_index, packed))
    if len(entries) != name.last_index - name.first_index + 1:
        raise ValueError(f"it has {len(entries)} entries, which does not match its name")
    return Segment(name, cluster_id, digest, entries)


def _plain_name(name: SegmentName) -> str:
    """Return the name without ``.age``, so that a segment stays valid if it is decrypted."""
    return str(replace(name, is_encrypted=False))


def pack_entries(entries: Sequence[Entry]) -> bytes:
    """Concatenate the encoded entries, each after its length."""
    parts: list[bytes] = []
    for entry in entries:
        parts += (_LENGTH.pack(entry.size_bytes), entry.encode_header(), entry.payload)
    return b"".join(parts)


def unpack_entries(first_index: int, packed: bytes) -> Iterator[Entry]:
    """Yield the entries in the output of ``pack_entries``. Raises ValueError."""
    index, end = first_index, 0
    while end < len(packed):
        start = end + _LENGTH.size
        end = start + int.from_bytes(packed[end:start], "big")
        if end > len(packed):
            raise ValueError(f"entry {index} is truncated")
        yield Entry.decode(index, packed[start:end])
        index += 1


def _is_random(packed: bytes) -> bool:
    """Return whether a sample shows that compression would save little."""
    sample = memoryview(packed)[len(packed) // 2 :][:_SAMPLE_BYTES]
    return len(sample) == _SAMPLE_BYTES and len(zlib.compress(sample, 1)) > 0.9 * len(sample)


def _decompress(compressed: memoryview) -> bytes:
    stream = zlib.decompressobj()
    try:
        packed = stream.decompress(compressed, MAX_SEGMENT_BYTES)
    except zlib.error as error:
        raise ValueError(f"its entries cannot be decompressed: {error}") from None
    if not stream.eof or stream.unused_data:
        raise ValueError("its entries are truncated or too large")
    return packed


@dataclass(frozen=True, slots=True)
class GapRecord:
    """Why entries up to the index in the record's name are missing. It is never encrypted.

    Segments resume after that index, and a full backup follows. The start of an archive has such a
    record too. It only explains a gap: another node may have uploaded the entries after all.
    """

    reason: str  # a clause, such as "continuous backup was started"
    node_id: str
    created: str  # an RFC 3339 time in UTC
    revision: int = 0  # the store's revision at the end of the gap

    def encode(self) -> bytes:
        return json.dumps(asdict(self), sort_keys=True).encode() + b"\n"

    @classmethod
    def decode(cls, content: bytes) -> GapRecord:
        """Parse the output of ``encode``. Raises ValueError."""
        try:
            fields = json.loads(content)
            texts = str(fields["reason"]), str(fields["node_id"]), str(fields["created"])
            return cls(*texts, int(fields["revision"]))
        except (KeyError, OverflowError, RecursionError, TypeError) as error:
            raise ValueError(f"not a gap record: {error!r}") from None
