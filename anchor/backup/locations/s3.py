"""A location in S3-compatible storage, through obstore.

A small object is created by one conditional request. A large one needs a multipart upload, which
obstore cannot make conditional, so a check precedes it. So it does on servers that have no
conditional writes. If two writers pass that check together, one complete object remains.

obstore fails a whole page of a listing for one name with ``//`` (its issue 429). A listing skips
such a name if that sorts before all the names that it needs, and otherwise reports it.
"""

from __future__ import annotations

import os
from contextlib import contextmanager
from datetime import timedelta
from itertools import chain
from operator import itemgetter
from typing import TYPE_CHECKING

from obstore.exceptions import BaseError, InvalidPathError

from anchor.backup.locations import s3_errors
from anchor.backup.locations.interface import CHUNK_BYTES, LocationError, Problem, StoredObject
from anchor.backup.locations.s3_bucket import Bucket
from anchor.security.s3_config import S3Config
from anchor.settings import S3_SCHEME

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable, Iterator, Sequence

PART_BYTES = 8 << 20  # S3 allows 10,000 parts, so an object can have 78 GiB
SMALL_BYTES = 1 << 20
PAGE_SIZE = 1000  # objects in one response to a listing
CONNECT_SECONDS = 5.0
IDLE_SECONDS = 30.0  # how long a request may take to get a response, or more of it
RETRIES = 2  # for a lost connection or a busy server; longer outages are the caller's concern

_LARGE_UPLOAD = {"read_timeout": timedelta(seconds=120)}  # for ``SMALL_BYTES`` or more
_NOT_IMPLEMENTED = 501
_LIBRARY_ERRORS = (BaseError, OSError, ValueError)


class S3Location:
    """A :class:`~anchor.backup.locations.Location` at ``s3://BUCKET/PREFIX``."""

    def __init__(self, address: str) -> None:
        self._address = address.rstrip("/")
        try:
            self._config = S3Config.from_environment(os.environ)
        except ValueError as error:
            raise LocationError(Problem.DENIED, self._address, str(error)) from None
        idle = timedelta(seconds=IDLE_SECONDS)
        timeouts = {
            "connect_timeout": timedelta(seconds=CONNECT_SECONDS),
            "read_timeout": idle,
            "timeout": timedelta(days=1),  # a download may take long while it makes progress
        }
        retries = {"max_retries": RETRIES, "retry_timeout": idle}
        path = self._address.removeprefix(S3_SCHEME)
        with self._translated():
            self._bucket = Bucket(self._config, path, timeouts, retries)
        self._has_conditional_writes = True

    def __str__(self) -> str:
        return self._address

    def create(self, name: str, chunks: Iterable[bytes]) -> bool:
        rest, start = iter(chunks), bytearray()
        for chunk in rest:
            start += chunk
            if len(start) > PART_BYTES:
                return self._create_in_parts(name, chain([bytes(start)], rest))
        timeouts = {} if len(start) < SMALL_BYTES else _LARGE_UPLOAD
        with self._translated(name):
            if self._has_conditional_writes:
                try:
                    return self._bucket.create(name, bytes(start), **timeouts)
                except BaseError as error:
                    if s3_errors.http_status(error) != _NOT_IMPLEMENTED:
                        raise
                    self._has_conditional_writes = False
            if self._bucket.tag_of(name) is not None:
                return False
            self._bucket.put(name, bytes(start), **timeouts)
            return True

    def replace(self, name: str, content: bytes) -> None:
        with self._translated(name):
            self._bucket.put(name, content)

    def read(self, name: str) -> Generator[bytes]:
        with self._translated(name):
            for chunk in self._bucket.store.get(name).stream(CHUNK_BYTES):
                yield bytes(chunk)

    def list(self, prefix: str = "", start_after: str = "") -> Generator[StoredObject]:
        # obstore's prefixes are whole directories, so the listing starts just before ours and stops
        # early. It must not start at a directory's name, because SeaweedFS then skips all of it.
        directory, _, rest = prefix.rpartition("/")
        offset = start_after if start_after > prefix else prefix[:-1] if rest[:-1] else ""
        with self._translated():
            top_level = self.top_level(prefix) if prefix and not directory else None
            for each in self._objects(directory, offset) if top_level is None else top_level:
                if each.name > max(prefix, start_after):
                    if not each.name.startswith(prefix):
                        return
                    yield each

    def delete(self, *names: str) -> None:
        if names:
            with self._translated():
                self._bucket.delete(*names)

    def top_level(self, *prefixes: str) -> Sequence[StoredObject] | None:
        """List these prefixes in one request that sends no segment's name.

        Return None if a subdirectory has one of them, or if obstore rejects a name.
        """
        with self._translated():
            try:
                listing = self._bucket.store.list_with_delimiter()
            except InvalidPathError:
                return None
        if any(name.startswith(prefixes) for name in listing["common_prefixes"]):
            return None
        return [
            StoredObject(each["path"], each["size"], each["last_modified"].timestamp())
            for each in sorted(listing["objects"], key=itemgetter("path"))
            if each["path"].startswith(prefixes)
        ]

    def _objects(self, directory: str, offset: str) -> Iterator[StoredObject]:
        """List a directory, and skip the names that start with ``DIRECTORY//``."""
        try:
            for each in self._pages(directory, offset):
                offset = each.name
                yield each
        except InvalidPathError:
            if not directory:
                raise
            # Our names there start with a digit or a letter, which sort after the slash.
            yield from self._pages(directory, max(offset, f"{directory}/0"))

    def _pages(self, directory: str, offset: str) -> Iterator[StoredObject]:
        """List to the end. SeaweedFS 4.09 ends a listing of subdirectories after one page."""
        count = PAGE_SIZE
        while count >= PAGE_SIZE:
            count, start = 0, offset
            store = self._bucket.store
            for page in store.list(directory or None, offset=start or None, chunk_size=500):
                for each in page:
                    if each["path"] > start:
                        count, offset = count + 1, each["path"]
                        yield StoredObject(offset, each["size"], each["last_modified"].timestamp())

    def _create_in_parts(self, name: str, chunks: Iterator[bytes]) -> bool:
        failures: list[Exception] = []

        def source() -> Iterator[bytes]:
            try:
                yield from chunks
            except Exception as error:
                failures.append(error)  # obstore would report it as its own
                raise

        try:
            with self._translated(name):
                if self._bucket.tag_of(name) is not None:
                    return False
                store = self._bucket.connect(**_LARGE_UPLOAD)
                store.put(name, source(), chunk_size=PART_BYTES, max_concurrency=1)
        except Exception:
            if failures:
                raise failures[0] from None
            raise
        return True

    @contextmanager
    def _translated(self, name: str = "") -> Iterator[None]:
        try:
            yield
        except _LIBRARY_ERRORS as error:
            problem, reason = s3_errors.classify(error, self._config)
            address, is_busy = f"{self}/{name}".rstrip("/"), s3_errors.is_busy(error)
            raise LocationError(problem, address, reason, is_busy=is_busy) from None
