"""The format and names of segments, which hold consecutive committed entries, and gap records.

========  ======================================================================================
preamble  8 bytes ``89 "ancseg" 0a``, 2 bytes segment format, 4 bytes length of the header
header    JSON: ``name`` (without ``.age``), ``cluster_id``, ``digest``
entries   one zlib stream; for each entry its length (4 bytes) and its encoding in the Raft log
checksum  SHA-256 of everything before it
========  ======================================================================================

All integers are big-endian. A segment is small, so it is encoded and verified in memory. Encryption
wraps the whole segment.

The names describe an archive without its key::

    segments/TIMELINE/000000/123/0000001234567-1234001-r900-1500-tEARLIEST_MS-LATEST_MS.segment
    gaps/TIMELINE/0000001200000.gap

A segment's name has its last and first log index, its revisions and its times. The last index comes
first, so a listing that starts at ``segments_after(cluster, n)`` holds exactly the segments with an
entry after ``n``, in order. The two directory levels are the leading digits of that index; they
keep every directory small. An encrypted segment has the suffix ``.age``.

Segments may overlap, because several nodes upload without coordination. Committed entries are the
same on all nodes, so a reader takes any segment that has the entry which it needs next.
"""

from __future__ import annotations

import json
import re
import struct
import zlib
from dataclasses import asdict, dataclass, replace
from hashlib import sha256
from typing import TYPE_CHECKING

from anchor.backup.locations.backups import short_id
from anchor.raft import Entry
from anchor.storage.errors import StorageError

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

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
    except KeyError, RecursionError, TypeError, ValueError:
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


_SEGMENT = re.compile(
    r"segments/(\w+)/\d{6}/\d{3}/(\d{13})-(\d{1,13})-r(\d{1,20})-(min)?(\d{1,20})"
    r"-t(\d{1,20})-(\d{1,20})\.segment(\.age)?",
    re.ASCII,
)
_GAP = re.compile(r"gaps/\w+/(\d{13})\.gap", re.ASCII)


@dataclass(frozen=True, slots=True, order=True)
class SegmentName:
    """The parts of a segment's name. ``str()`` returns the name, and the order is that of names.

    ``start_revision`` is the store's revision before the first entry, and ``end_revision`` the one
    after the last. Where a backlog was cut at an entry whose state the node did not know, both are
    lower bounds. ``is_exact`` is then False, and the name has ``min`` before ``end_revision``.

    The times are the lowest and highest Unix time in the entries, or 0 if no entry has a time.
    """

    cluster: str  # the short ID of the timeline
    last_index: int
    first_index: int
    start_revision: int
    end_revision: int
    earliest_ms: int
    latest_ms: int
    is_encrypted: bool = False
    is_exact: bool = True

    def __str__(self) -> str:
        return (
            f"{_position(self.cluster, self.last_index)}-{self.first_index}"
            f"-r{self.start_revision}-{'' if self.is_exact else 'min'}{self.end_revision}"
            f"-t{self.earliest_ms}-{self.latest_ms}.segment{'.age' if self.is_encrypted else ''}"
        )


def parse_segment_name(name: str) -> SegmentName | None:
    """Return the parts of a segment's name, or None for any other name."""
    match = _SEGMENT.fullmatch(name)
    if match is None:
        return None
    last, first, start, end, earliest, latest = map(int, match.group(2, 3, 4, 6, 7, 8))
    flags = bool(match[9]), not match[5]
    parsed = SegmentName(match[1], last, first, start, end, earliest, latest, *flags)
    return parsed if 0 < first <= last and str(parsed) == name else None


def segment_prefix(timeline: str) -> str:
    """Return the prefix of the names of a timeline's segments."""
    return f"segments/{short_id(timeline)}/"


def segments_after(timeline: str, index: int) -> str:
    """Return the name after which a listing has only segments with an entry beyond ``index``."""
    return _position(timeline, index + 1)


def _position(timeline: str, last_index: int) -> str:
    digits = f"{last_index:013}"
    return f"{segment_prefix(timeline)}{digits[:6]}/{digits[6:9]}/{digits}"


def gap_prefix(timeline: str) -> str:
    """Return the prefix of the names of a timeline's gap records."""
    return f"gaps/{short_id(timeline)}/"


def gap_name(timeline: str, last_index: int) -> str:
    """Return the name of the record of a gap that ends with this entry."""
    return f"{gap_prefix(timeline)}{last_index:013}.gap"


def parse_gap_name(name: str) -> int | None:
    """Return the last index of a gap, or None for any other name."""
    match = _GAP.fullmatch(name)
    return None if match is None else int(match[1])
