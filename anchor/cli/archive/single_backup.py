"""Opens one backup that may be encrypted, compressed or in S3, for ``snapshot``."""

from __future__ import annotations

import io
from contextlib import ExitStack, closing, contextmanager
from itertools import chain
from typing import TYPE_CHECKING

from anchor.cli.archive.unpacking import GZIP_MAGIC, ZIP_MAGIC, unpacked
from anchor.cli.errors import print_error
from anchor.cli.streams import open_input
from anchor.storage.locations import age, open_location
from anchor.storage.locations.interface import CHUNK_BYTES
from anchor.storage.replay.retries import RetryingLocation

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
