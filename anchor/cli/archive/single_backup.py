"""Opens one backup that may be encrypted or in S3, for ``snapshot info`` and ``restore``."""

from __future__ import annotations

import io
from contextlib import closing, contextmanager
from itertools import chain
from typing import TYPE_CHECKING

from anchor.cli.streams import open_input
from anchor.storage.locations import age, open_location
from anchor.storage.locations.interface import CHUNK_BYTES

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path
    from typing import BinaryIO

    from _typeshed import WriteableBuffer


@contextmanager
def open_backup(file: Path | str, identity: Path | None) -> Iterator[BinaryIO]:
    """Open a file, standard input or an ``s3://`` address, and decrypt it if necessary.

    Only a plain file is seekable. Raises StorageError or OSError, also while it is read.
    """
    identities = age.load_identities(identity) if identity else ()
    if isinstance(file, str):
        address, _, name = file.rpartition("/")
        with _decrypted(file, open_location(address).read(name), identities) as stream:
            yield stream
        return
    with open_input(str(file)) as source:
        head = source.read(len(age.MAGIC))
        if head != age.MAGIC and source.seekable():
            source.seek(-len(head), io.SEEK_CUR)
            yield source
            return
        chunks = chain([head], iter(lambda: source.read(CHUNK_BYTES), b""))
        with _decrypted(file, chunks, identities) as stream:
            yield stream


@contextmanager
def _decrypted(
    file: Path | str, chunks: Iterator[bytes], identities: tuple[object, ...]
) -> Iterator[BinaryIO]:
    try:
        with closing(age.decrypt(chunks, identities)) as content:
            yield io.BufferedReader(_ChunkReader(content))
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
