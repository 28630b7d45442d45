"""Backup files that were corrupted, or crafted by someone who knows the format.

An input is a mode byte and a backup. Mode 0 reads it unchanged. Mode 1 repairs its checksums first,
and also restores it if it is readable.
"""

from __future__ import annotations

import io
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path

from anchor.backup.file_format import (
    END,
    END_PART,
    PART_CHECKSUM,
    PART_HEAD,
    PREAMBLE,
    BackupError,
    BackupReader,
    _Framing,
    encode_backup,
)
from anchor.backup.restore import InitialMember, restore
from anchor.storage import StorageError
from tests.fuzzing.target import Target, kind_of, require
from tests.fuzzing.targets.batches import machine
from tests.support.backup.samples import HEADER

FOUNDER = InitialMember("new1", "127.0.0.1:7001", "127.0.0.1:8001", "cluster2")
UNCHANGED, REPAIRED = b"\0", b"\1"


def _valid_backup() -> bytes:
    """Return a multi-part backup of a state with sessions and keys."""
    state = machine()
    header = replace(
        HEADER,
        last_included_index=state.applied_index,
        last_included_term=state.applied_term,
        digest=state.digest.hex(),
    )
    return b"".join(encode_backup(header, state._store.iterate(b""), part_bytes=50))


@contextmanager
def open_target(recorded: Path | None = None) -> Iterator[Target]:
    """Yield the target, with valid backups in both modes as seeds."""
    valid = (
        [_valid_backup()]
        if recorded is None
        else [_valid_backup(), (recorded / "backup").read_bytes()]
    )
    seeds = [head + backup for head in (UNCHANGED, REPAIRED) for backup in valid]
    yield Target(partial(fuzz, valid=valid), seeds, head_bytes=1)


def fuzz(data: bytes, valid: Sequence[bytes]) -> set[str]:
    """Read a file. Declared: BackupError, which names the file; StorageError from a restore."""
    if data[:1] == REPAIRED:
        return _restore(repair_checksums(data[1:]))
    try:
        _reader(data[1:]).verify()
    except BackupError as error:
        require(str(error).startswith("f: "), "the error names no file", error)
        return {kind_of(error)}
    require(data[1:] in valid, "an altered backup was accepted")
    return {"intact"}


def repair_checksums(backup: bytes) -> bytes:
    """Rewrite the parts with checksums that match their contents."""
    framing = _Framing()
    chunks = [framing.preamble()]
    offset = PREAMBLE.size
    while offset + PART_HEAD.size <= len(backup):
        kind, length = PART_HEAD.unpack_from(backup, offset)
        offset += PART_HEAD.size
        content = backup[offset : offset + length]
        if kind == END_PART and len(content) == END.size:
            content = END.pack(END.unpack(content)[0], framing.digest.digest())
        chunks.append(framing.part(kind, content))
        offset += length + PART_CHECKSUM.size
    return b"".join(chunks)


def _restore(backup: bytes) -> set[str]:
    try:
        _reader(backup).verify()
    except BackupError as error:
        return {f"repaired: {kind_of(error)}"}
    with tempfile.TemporaryDirectory() as root:
        try:
            restore(_reader(backup), Path(root) / "new", FOUNDER)
        except StorageError as error:
            require("\n" not in str(error), "multi-line error", error)
            return {f"repaired: {kind_of(error, root)}"}
    return {"repaired: restored"}


def _reader(backup: bytes) -> BackupReader:
    return BackupReader(io.BytesIO(backup).read, "f")
