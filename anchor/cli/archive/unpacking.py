"""Unpacks a backup or an etcd snapshot from a gzip or zip file, such as k3s writes."""

from __future__ import annotations

import gzip
import shutil
import tempfile
import zipfile
import zlib
from contextlib import ExitStack, contextmanager
from typing import IO, TYPE_CHECKING, BinaryIO, cast

from anchor.backup.file_format import MAGIC
from anchor.backup.locations import age
from anchor.cli.terminal.progress import Progress
from anchor.conventions.units import format_size
from anchor.etcd.snapshot.bbolt import is_bbolt
from anchor.storage.errors import StorageError

if TYPE_CHECKING:
    from collections.abc import Iterator


GZIP_MAGIC, ZIP_MAGIC = b"\x1f\x8b", b"PK\x03\x04"
MAX_UNPACKED_BYTES = 8 << 30  # the largest quota that etcd recommends

_COPY_BYTES = 1 << 20
_DAMAGE = (EOFError, gzip.BadGzipFile, zipfile.BadZipFile, zlib.error)


@contextmanager
def unpacked(name: object, packed: BinaryIO, *, is_zip: bool) -> Iterator[BinaryIO]:
    """Yield the content as a temporary file without a name. Raises StorageError or OSError."""
    with ExitStack() as resources:
        try:
            if is_zip and not packed.seekable():  # its directory is at the end
                packed = resources.enter_context(_copy_of(name, packed))
            source = _only_member(name, packed) if is_zip else gzip.GzipFile(fileobj=packed)
            resources.callback(source.close)
            copy = resources.enter_context(_copy_of(name, source))
        except (*_DAMAGE, NotImplementedError) as error:
            raise StorageError(f"{name}: cannot be unpacked: {error}") from None
        yield copy


def _only_member(name: object, packed: BinaryIO) -> IO[bytes]:
    archive = zipfile.ZipFile(packed)
    members = [each for each in archive.infolist() if not each.is_dir()]
    members = [each for each in members if not each.filename.startswith("__MACOSX/")]
    if len(members) != 1:
        raise StorageError(f"{name}: holds {len(members)} files; unpack it, and name one of them")
    if members[0].flag_bits & 1:
        raise StorageError(f"{name}: has a password; unpack it first")
    return archive.open(members[0])


@contextmanager
def _copy_of(name: object, source: IO[bytes] | gzip.GzipFile) -> Iterator[BinaryIO]:
    """Copy the content, or only its beginning if that shows that it is of no use."""
    limit = min(MAX_UNPACKED_BYTES, shutil.disk_usage(tempfile.gettempdir()).free // 2)
    with tempfile.TemporaryFile() as copy:
        with Progress("unpacking") as progress:
            chunk = source.read(_COPY_BYTES)
            is_usable = chunk.startswith((MAGIC, age.MAGIC, ZIP_MAGIC)) or is_bbolt(chunk)
            while chunk:
                if copy.tell() + len(chunk) > limit:
                    raise StorageError(
                        f"{name}: unpacks to more than {format_size(limit)}; unpack it yourself"
                    )
                progress.add(copy.write(chunk))
                chunk = source.read(_COPY_BYTES) if is_usable else b""
        copy.seek(0)
        yield cast("BinaryIO", copy)
