"""A location in S3-compatible storage, through obstore.

A small object is created by one conditional request. A large one needs a multipart upload, which
obstore cannot make conditional, so a check precedes it. So it does on servers that have no
conditional writes. If two writers pass that check together, one complete object remains.
"""

from __future__ import annotations

import os
from contextlib import contextmanager
from datetime import timedelta
from itertools import chain
from typing import TYPE_CHECKING, Any

from obstore.exceptions import AlreadyExistsError, BaseError
from obstore.store import S3Store

from anchor.security.s3_config import S3Config
from anchor.settings import S3_SCHEME
from anchor.storage.locations import s3_errors
from anchor.storage.locations.interface import CHUNK_BYTES, LocationError, Problem, StoredObject

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable, Iterator

PART_BYTES = 8 << 20  # S3 allows 10,000 parts, so an object can have 78 GiB
SMALL_BYTES = 1 << 20
PAGE_SIZE = 1000  # objects in one response to a listing
CONNECT_SECONDS = 5.0
IDLE_SECONDS = 30.0  # how long a request may take to get a response, or more of it
PART_SECONDS = 120.0  # the same for an upload of ``SMALL_BYTES`` or more
RETRIES = 2  # for a lost connection or a busy server; longer outages are the caller's concern

_NOT_IMPLEMENTED = 501
_LIBRARY_ERRORS = (BaseError, OSError, ValueError)


class S3Location:
    """A :class:`~anchor.storage.locations.Location` at ``s3://BUCKET/PREFIX``."""

    def __init__(self, address: str) -> None:
        self._address = address.rstrip("/")
        try:
            self._config = S3Config.from_environment(os.environ)
        except ValueError as error:
            raise LocationError(Problem.DENIED, self._address, str(error)) from None
        self._store = self._connect(IDLE_SECONDS)
        self._has_conditional_writes = True

    def __str__(self) -> str:
        return self._address

    def create(self, name: str, chunks: Iterable[bytes]) -> bool:
        rest, start = iter(chunks), bytearray()
        for chunk in rest:
            start += chunk
            if len(start) > PART_BYTES:
                return self._create_in_parts(name, chain([bytes(start)], rest))
        store = self._store if len(start) < SMALL_BYTES else self._connect(PART_SECONDS)
        with self._translated(name):
            if self._has_conditional_writes:
                try:
                    store.put(name, start, mode="create")
                except AlreadyExistsError:
                    return False
                except BaseError as error:
                    if s3_errors.http_status(error) != _NOT_IMPLEMENTED:
                        raise
                    self._has_conditional_writes = False
                else:
                    return True
            if self._exists(name):
                return False
            store.put(name, start, use_multipart=False)
            return True

    def read(self, name: str) -> Generator[bytes]:
        with self._translated(name):
            for chunk in self._store.get(name).stream(CHUNK_BYTES):
                yield bytes(chunk)

    def list(self, prefix: str = "", start_after: str = "") -> Generator[StoredObject]:
        # obstore's prefixes are whole directories, so the listing starts just before ours and stops
        # early. It must not start at a directory's name, because SeaweedFS then skips all of it.
        directory, _, rest = prefix.rpartition("/")
        offset = start_after if start_after > prefix else prefix[:-1] if rest[:-1] else ""
        with self._translated():
            for each in self._objects(directory, offset):
                if each.name > max(prefix, start_after):
                    if not each.name.startswith(prefix):
                        return
                    yield each

    def delete(self, *names: str) -> None:
        if names:
            with self._translated():
                self._store.delete(names)

    def touch(self, name: str) -> None:
        """Create or replace an empty object."""
        with self._translated(name):
            self._store.put(name, b"")

    def _objects(self, directory: str, offset: str) -> Iterator[StoredObject]:
        """List to the end. SeaweedFS 4.09 ends a listing of subdirectories after one page."""
        count = PAGE_SIZE
        while count >= PAGE_SIZE:
            count, start = 0, offset
            for page in self._store.list(directory or None, offset=start or None, chunk_size=500):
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
                if self._exists(name):
                    return False
                store = self._connect(PART_SECONDS)
                store.put(name, source(), chunk_size=PART_BYTES, max_concurrency=1)
        except Exception:
            if failures:
                raise failures[0] from None
            raise
        return True

    def _exists(self, name: str) -> bool:
        try:
            self._store.head(name)
        except FileNotFoundError:
            return False
        return True

    def _connect(self, idle_seconds: float) -> S3Store:
        timeouts = {
            "connect_timeout": timedelta(seconds=CONNECT_SECONDS),
            "read_timeout": timedelta(seconds=idle_seconds),
            "timeout": timedelta(days=1),  # a download may take long while it makes progress
        }
        retries = {"max_retries": RETRIES, "retry_timeout": timedelta(seconds=idle_seconds)}
        with self._translated():
            return connect(self._config, self._address.removeprefix(S3_SCHEME), timeouts, retries)

    @contextmanager
    def _translated(self, name: str = "") -> Iterator[None]:
        try:
            yield
        except _LIBRARY_ERRORS as error:
            problem, reason = s3_errors.classify(error)
            if problem is Problem.DOWN and self._config.endpoint:
                reason += f" ({self._config.endpoint})"
            raise LocationError(problem, f"{self}/{name}".rstrip("/"), reason) from None


def connect(config: S3Config, path: str, timeouts: dict[str, timedelta], retries: Any) -> S3Store:  # noqa: ANN401 - obstore has no runtime type
    """Return a client for ``BUCKET`` or ``BUCKET/PREFIX``. Raises obstore's errors."""
    bucket, _, prefix = path.partition("/")
    settings: Any = {"region": config.region, **config.credentials}
    options: Any = {"allow_http": config.endpoint.startswith("http:"), **timeouts}
    if config.endpoint:
        settings["endpoint"] = config.endpoint
    if options["allow_http"] and config.credentials:
        # No request uses TLS, so the machine need not have CA certificates.
        options["allow_invalid_certificates"] = True
    if config.ca_bundle:
        options["root_certificate"] = config.ca_bundle
    return S3Store(
        bucket, prefix=prefix or None, config=settings, client_options=options, retry_config=retries
    )
