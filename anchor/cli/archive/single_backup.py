"""Opens one backup that may be encrypted, compressed or in S3, for ``snapshot``."""

from __future__ import annotations

import gzip
import io
import shutil
import tempfile
import zipfile
import zlib
from contextlib import ExitStack, closing, contextmanager
from itertools import chain
from typing import IO, TYPE_CHECKING, cast

from anchor.backup.file_format import MAGIC
from anchor.backup.locations import age, open_location
from anchor.backup.locations.interface import CHUNK_BYTES
from anchor.backup.replay.archive import RetryingLocation
from anchor.cli.errors import print_error
from anchor.cli.progress import Progress
from anchor.cli.streams import open_input
from anchor.etcd.snapshot.bbolt import is_bbolt
from anchor.storage.errors import StorageError
from anchor.system.units import format_size

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path
    from typing import BinaryIO

    from _typeshed import WriteableBuffer

MAX_LAYERS = 2  # encryption and compression, in either order


@contextmanager
def open_backup(file: Path | str, identity: Path | None) -> Iterator[BinaryIO]:
    """Open a file, standard input or an ``s3://`` address, and decrypt and unpack it as needed.

    Only a plain or unpacked file is seekable. Raises StorageError or OSError, also while read.
    """
    identities = age.load_identities(identity) if identity else ()
    with ExitStack() as resources:
        stream: BinaryIO
        if isinstance(file, str):
            address, _, name = file.rpartition("/")
            location = RetryingLocation(open_location(address), print_error)
            stream = _stream_of(resources.enter_context(closing(location.read(name))))
        else:
            stream = resources.enter_context(open_input(str(file)))
        for _ in range(MAX_LAYERS):
            head, stream = _peek(stream)
            if head == age.MAGIC:
                stream = resources.enter_context(_decrypted(file, _chunks_of(stream), identities))
            elif head.startswith((GZIP_MAGIC, ZIP_MAGIC)):
                is_zip = head.startswith(ZIP_MAGIC)
                stream = resources.enter_context(unpacked(file, stream, is_zip=is_zip))
            else:
                break
        yield stream


def _peek(stream: BinaryIO) -> tuple[bytes, BinaryIO]:
    """Return the first bytes, and a stream that still has them."""
    head = stream.read(len(age.MAGIC))
    if stream.seekable():
        stream.seek(-len(head), io.SEEK_CUR)
        return head, stream
    return head, _stream_of(chain([head], _chunks_of(stream)))


def _chunks_of(stream: BinaryIO) -> Iterator[bytes]:
    return iter(lambda: stream.read(CHUNK_BYTES), b"")


def _stream_of(chunks: Iterator[bytes]) -> BinaryIO:
    return io.BufferedReader(_ChunkReader(chunks))


@contextmanager
def _decrypted(
    file: Path | str, chunks: Iterator[bytes], identities: tuple[object, ...]
) -> Iterator[BinaryIO]:
    try:
        with closing(age.decrypt(chunks, identities)) as content:
            yield _stream_of(content)
    except age.DecryptionError as error:
        raise type(error)(f"{file}: {error}") from None


class _ChunkReader(io.RawIOBase):
    """Reads from chunks, none of which is empty."""

    def __init__(self, chunks: Iterator[bytes]) -> None:
        self._chunks = chunks
        self._current = io.BytesIO()

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: WriteableBuffer) -> int:
        if count := self._current.readinto(buffer):
            return count
        self._current = io.BytesIO(next(self._chunks, b""))
        return self._current.readinto(buffer)


# --------------------------------------------------------------------- unpacking
# Unpacks a backup or an etcd snapshot from a gzip or zip file, such as k3s writes.

GZIP_MAGIC, ZIP_MAGIC = b"\x1f\x8b", b"PK\x03\x04"
MAX_UNPACKED_BYTES = 8 << 30  # the largest quota that etcd recommends

_CHUNK_BYTES = 1 << 20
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
            chunk = source.read(_CHUNK_BYTES)
            is_usable = chunk.startswith((MAGIC, age.MAGIC, ZIP_MAGIC)) or is_bbolt(chunk)
            while chunk:
                if copy.tell() + len(chunk) > limit:
                    raise StorageError(
                        f"{name}: unpacks to more than {format_size(limit)}; unpack it yourself"
                    )
                progress.add(copy.write(chunk))
                chunk = source.read(_CHUNK_BYTES) if is_usable else b""
        copy.seek(0)
        yield cast("BinaryIO", copy)
