"""A snapshot's manifest: its metadata, and the size and checksum of each file.

It is human-readable JSON with sorted keys. ``checksum`` is the SHA-256 of the other fields.

A file's checksum is its SHA-256 or, since protocol 7, its XXH3-128, and the length tells which.
Every value that is written ends up in such a file, and XXH3 needs a twentieth of the CPU time.
"""

from __future__ import annotations

import hashlib
import json
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from xxhash import xxh3_128

from anchor.raft import Configuration, SnapshotMetadata
from anchor.storage.errors import CorruptionError, UnsupportedFormatError

if TYPE_CHECKING:
    from pathlib import Path

SNAPSHOT_FORMAT = 1
MANIFEST_FILE = "manifest.json"
_CHUNK_BYTES = 1 << 20


@dataclass(frozen=True, slots=True)
class SnapshotFile:
    """One file of a snapshot. ``name`` is a plain name, never a path."""

    name: str
    size_bytes: int
    checksum: str  # hexadecimal

    @property
    def has_xxh3(self) -> bool:
        """Whether the checksum is XXH3-128, which members need protocol 7 to verify."""
        return len(self.checksum) == 32


@dataclass(frozen=True, slots=True)
class SnapshotManifest:
    """The cluster, log position and files of a snapshot."""

    cluster_id: str
    metadata: SnapshotMetadata
    files: tuple[SnapshotFile, ...]

    @property
    def size_bytes(self) -> int:
        """The total size of the files."""
        return sum(file.size_bytes for file in self.files)

    def encode(self) -> bytes:
        """Return the content of ``manifest.json``."""
        fields = {
            "format": SNAPSHOT_FORMAT,
            "cluster_id": self.cluster_id,
            "last_included_index": self.metadata.last_included_index,
            "last_included_term": self.metadata.last_included_term,
            "configuration_index": self.metadata.configuration_index,
            "configuration": self.metadata.configuration.encode().decode(),
            "files": [[file.name, file.size_bytes, file.checksum] for file in self.files],
        }
        fields["checksum"] = _checksum(fields)
        return json.dumps(fields, sort_keys=True, indent=1).encode() + b"\n"


def decode_manifest(path: Path, encoded: bytes) -> SnapshotManifest:
    """Parse the manifest read from ``path``. Raises CorruptionError or UnsupportedFormatError."""
    try:
        fields = json.loads(encoded)
        format_version = int(fields["format"])
        if format_version > SNAPSHOT_FORMAT:
            raise UnsupportedFormatError(
                f"{path}: has format {format_version}, but this version of anchor supports "
                f"{SNAPSHOT_FORMAT}"
            )
        if fields.pop("checksum") != _checksum(fields):
            raise CorruptionError(path, "is damaged: checksum mismatch")
        metadata = SnapshotMetadata(
            int(fields["last_included_index"]),
            int(fields["last_included_term"]),
            Configuration.decode(fields["configuration"].encode()),
            int(fields["configuration_index"]),
        )
        files = tuple(checked_file(*entry) for entry in fields["files"])
        manifest = SnapshotManifest(str(fields["cluster_id"]), metadata, files)
    except (
        AttributeError, KeyError, OverflowError, RecursionError, TypeError, ValueError,
    ) as error:  # fmt: skip
        raise CorruptionError(path, f"is not a snapshot manifest: {error}") from None
    if not 0 <= metadata.configuration_index <= metadata.last_included_index:
        raise CorruptionError(path, "is not a snapshot manifest: older than its configuration")
    return manifest


def new_hash(*, is_xxh3: bool) -> hashlib._Hash | xxh3_128:
    """Return the hash object for a file's checksum."""
    return xxh3_128() if is_xxh3 else hashlib.sha256()


def describe_file(path: Path, *, is_xxh3: bool = False) -> SnapshotFile:
    """Compute a file's size and hash. Blocking, GIL mostly released."""
    digest = new_hash(is_xxh3=is_xxh3)
    size_bytes = 0
    with path.open("rb", buffering=0) as file:
        while chunk := file.read(_CHUNK_BYTES):
            digest.update(chunk)
            size_bytes += len(chunk)
    return SnapshotFile(path.name, size_bytes, digest.hexdigest())


def checked_file(name: Any, size_bytes: Any, checksum: Any) -> SnapshotFile:  # noqa: ANN401
    """Build a SnapshotFile from untrusted input. Raises ValueError for a path or bad value."""
    if not isinstance(name, str) or name in ("", ".", "..") or "/" in name or "\0" in name:
        raise ValueError(f"{name!r} is not a file name")
    return SnapshotFile(name, int(size_bytes), str(checksum))


def _checksum(fields: dict[str, Any]) -> str:
    return hashlib.sha256(json.dumps(fields, sort_keys=True).encode()).hexdigest()
