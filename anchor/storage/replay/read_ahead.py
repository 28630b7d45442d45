"""Downloads the next small segments while the current one is applied.

Six hours of changes can have 10,800 segments, so without this the latency of S3 would decide how
long a restore takes.
"""

from __future__ import annotations

from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, suppress
from typing import TYPE_CHECKING

from anchor.storage.locations import LocationError

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable

    from anchor.storage.locations import Location

MAX_OBJECTS, MAX_OBJECT_BYTES = 8, 1 << 20


class ReadAhead:
    """Reads a location. If an early download fails, ``read`` repeats it and raises its error."""

    def __init__(self, location: Location, retrying: Location | None = None) -> None:
        """Only ``read`` uses ``retrying``, because a thread that waits would delay the exit."""
        self._location = location
        self._retrying = retrying or location
        self._pool = ThreadPoolExecutor(MAX_OBJECTS)
        self._downloads: dict[str, Future[bytes | None]] = {}

    def expect(self, names: Iterable[str]) -> None:
        """Start downloading up to ``MAX_OBJECTS`` objects, and forget all others."""
        earlier, self._downloads = self._downloads, {}
        for name in names:
            download = earlier.pop(name, None)
            self._downloads[name] = download or self._pool.submit(self._download, name)
        for download in earlier.values():
            download.cancel()

    def read(self, name: str) -> Generator[bytes]:
        """Yield an object's content, as the location does."""
        download = self._downloads.pop(name, None)
        if download is not None and (content := download.result()):
            yield content
        else:
            yield from self._retrying.read(name)

    def _download(self, name: str) -> bytes | None:
        content = bytearray()
        with suppress(LocationError), closing(self._location.read(name)) as chunks:
            for chunk in chunks:
                content += chunk
                if len(content) > MAX_OBJECT_BYTES:
                    return None
            return bytes(content)
        return None
