"""A record in S3-compatible storage, written with ``If-None-Match`` and ``If-Match``."""

from __future__ import annotations

import os
from contextlib import contextmanager
from datetime import timedelta
from typing import TYPE_CHECKING

from obstore.exceptions import BaseError

from anchor.backup.locations import s3_errors
from anchor.backup.locations.s3_bucket import Bucket, is_missing_key
from anchor.node.witness.stores.interface import (
    MAX_RECORD_BYTES,
    Stored,
    UnsafeStorageError,
    WitnessError,
)
from anchor.security.s3_config import S3Config
from anchor.settings import S3_SCHEME

if TYPE_CHECKING:
    from collections.abc import Iterator

_NOT_IMPLEMENTED = 501


class S3Backend:
    """A :class:`~anchor.node.witness.stores.interface.Backend` at ``s3://BUCKET/KEY``."""

    def __init__(self, location: str, seconds: float) -> None:
        self._location, self._seconds = location, seconds
        bucket, _, self._key = location.removeprefix(S3_SCHEME).partition("/")
        try:
            self._config = S3Config.from_environment(os.environ)
        except ValueError as error:
            raise WitnessError(str(error)) from None
        timeout = timedelta(seconds=seconds)
        # The one retry replaces an idle connection that the server has closed.
        retries = {"max_retries": 1, "retry_timeout": timeout / 2}
        with self._translated():
            self._bucket = Bucket(self._config, bucket, {"timeout": timeout}, retries)

    def sibling(self, suffix: str) -> S3Backend:
        return S3Backend(self._location + suffix, self._seconds)

    def prepare(self) -> None:
        """Do nothing, because the bucket must exist."""

    def identify(self) -> str:
        """Return "", because only a directory can be replaced by a mount."""
        return ""

    def read(self) -> Stored | None:
        with self._translated():
            try:
                result = self._bucket.store.get(self._key)
            except FileNotFoundError as error:
                if is_missing_key(error):
                    return None
                raise
            if not (tag := result.meta["e_tag"]):
                raise UnsafeStorageError("the server sends no ETag; check AWS_ENDPOINT_URL")
            first_chunk = next(iter(result.stream(MAX_RECORD_BYTES)), b"")
            return Stored(bytes(first_chunk)[:MAX_RECORD_BYTES], tag)

    def create(self, data: bytes) -> bool:
        with self._translated():
            return self._bucket.create(self._key, data) or self._holds(data)

    def swap(self, tag: str, data: bytes) -> bool:
        # MinIO ignores If-Match if the object is missing, and would recreate a deleted record.
        if not tag or self.read() is None:
            return False
        with self._translated():
            return self._bucket.swap(self._key, data, tag)

    def delete(self) -> None:
        with self._translated():
            self._bucket.delete(self._key)

    def _holds(self, data: bytes) -> bool:
        """Return whether a failed write is the retry of one whose response was lost."""
        stored = self.read()
        return stored is not None and stored.data == data

    @contextmanager
    def _translated(self) -> Iterator[None]:
        try:
            yield
        except (BaseError, OSError, ValueError) as error:
            if s3_errors.http_status(error) == _NOT_IMPLEMENTED:
                raise UnsafeStorageError(
                    "the storage does not implement conditional writes; use other storage"
                ) from None
            raise WitnessError(s3_errors.classify(error, self._config)[1]) from None
