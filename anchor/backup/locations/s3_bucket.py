"""A client for one bucket, which adapts to the differences between S3 servers.

Backups and the witness share it. Each adaptation is learned from a response, because no request
tells what a server requires:

- A bucket with Object Lock rejects an upload without a checksum header, which older servers reject.
- Ceph RGW and DigitalOcean Spaces match only an ETag without quotes.
- 409 means that a conditional write raced with another and must be repeated. R2 sends 429 for a
  second write to a key within a second.
- Some servers lack ``DeleteObjects``, so objects are always deleted one by one.
"""

from __future__ import annotations

import os
import time
from typing import TYPE_CHECKING, Any

from obstore.exceptions import AlreadyExistsError, BaseError, PreconditionError
from obstore.store import S3Store

from anchor.backup.locations.s3_errors import (
    http_status,
)

if TYPE_CHECKING:
    from datetime import timedelta

    from anchor.security.s3_config import S3Config

CONFLICT_PAUSES_SECONDS = (0.1, 0.4, 0.6, 0.6)

_BAD_REQUEST, _NOT_FOUND, _CONFLICT, _TOO_MANY = 400, 404, 409, 429


class Bucket:
    """The objects below ``BUCKET`` or ``BUCKET/PREFIX``. All calls raise obstore's errors."""

    def __init__(
        self,
        config: S3Config,
        path: str,
        timeouts: dict[str, timedelta],
        retries: Any,  # noqa: ANN401 - obstore has no runtime type
    ) -> None:
        self._config, self._path, self._timeouts, self._retries = config, path, timeouts, retries
        self._needs_checksum = self._needs_bare_etag = False
        self.store = self.connect()

    def connect(self, **timeouts: timedelta) -> S3Store:
        """Return a new client, with these timeouts instead of the usual ones."""
        _clean_environment()
        config, (bucket, _, prefix) = self._config, self._path.partition("/")
        settings: Any = {"region": config.region, "disable_bulk_delete": True, **config.credentials}
        options: Any = {"allow_http": config.endpoint.startswith("http:")}
        options |= self._timeouts | timeouts
        if config.endpoint:
            settings["endpoint"] = config.endpoint
        if self._needs_checksum:
            settings["checksum_algorithm"] = "SHA256"
        if options["allow_http"] and config.credentials:
            # No request uses TLS, so the machine need not have CA certificates.
            options["allow_invalid_certificates"] = True
        if config.ca_bundle:
            options["root_certificate"] = config.ca_bundle
        return S3Store(
            bucket,
            prefix=prefix or None,
            config=settings,
            client_options=options,
            retry_config=self._retries,
        )

    def put(self, key: str, data: bytes, **timeouts: timedelta) -> None:
        """Create or replace an object."""
        self._put(key, data, "overwrite", timeouts)

    def create(self, key: str, data: bytes, **timeouts: timedelta) -> bool:
        """Create an object; return False if it exists, perhaps from a retry of this request."""
        return self._put(key, data, "create", timeouts)

    def swap(self, key: str, data: bytes, tag: str) -> bool:
        """Replace an object if it has this ETag. False can also follow a lost response."""
        bare = tag.strip('"')
        if self._put(key, data, {"e_tag": bare if self._needs_bare_etag else tag}, {}):
            return True
        if self._needs_bare_etag or bare == tag or self.tag_of(key) != tag:
            return False
        self._needs_bare_etag = self._put(key, data, {"e_tag": bare}, {})
        return self._needs_bare_etag

    def tag_of(self, key: str) -> str | None:
        """Return an object's ETag, or None if it does not exist."""
        try:
            return self.store.head(key)["e_tag"] or ""
        except FileNotFoundError:
            return None

    def delete(self, *keys: str) -> None:
        """Delete those of the objects that exist. Some servers respond with 404 for the others."""
        try:
            self.store.delete(keys)
        except FileNotFoundError as error:
            if not is_missing_key(error):
                raise
            for key in keys if len(keys) > 1 else ():
                self.delete(key)

    def _put(self, key: str, data: bytes, mode: Any, timeouts: dict[str, timedelta]) -> bool:  # noqa: ANN401 - as above
        """Return whether the condition was met."""
        pauses = iter(CONFLICT_PAUSES_SECONDS)
        while True:
            store = self.connect(**timeouts) if timeouts else self.store
            try:
                store.put(key, data, mode=mode, use_multipart=False)
            except BaseError as error:
                status = http_status(error)
                if status in {_CONFLICT, _TOO_MANY} and (seconds := next(pauses, 0.0)):
                    time.sleep(seconds)
                elif status == _BAD_REQUEST and not self._needs_checksum and _wants_checksum(error):
                    self._needs_checksum = True
                    self.store = self.connect()
                elif _is_failed_condition(error):
                    return False
                else:
                    raise
            else:
                return True


def is_missing_key(error: Exception) -> bool:
    """Return whether a 404 is about the key. A missing bucket and a proxy cause it too."""
    return "<Code>NoSuchKey</Code>" in str(error)


def _is_failed_condition(error: BaseError) -> bool:
    """Exclude the other errors with the status 404 or 409, which obstore reports as such."""
    status = http_status(error)
    is_other = status == _CONFLICT or (status == _NOT_FOUND and not is_missing_key(error))
    return isinstance(error, AlreadyExistsError | PreconditionError) and not is_other


def _wants_checksum(error: BaseError) -> bool:
    text = str(error).lower()
    return any(word in text for word in ("invalidrequest", "checksum", "md5"))


def _clean_environment() -> None:
    """Strip the ``AWS_*`` variables. obstore reads them too, and panics on a blank or a newline."""
    for name, text in list(os.environ.items()):
        if name.startswith("AWS_") and not text.strip():
            del os.environ[name]
        elif name.startswith("AWS_") and text != text.strip():
            os.environ[name] = text.strip()
