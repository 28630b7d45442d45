"""Hides the latency and the transient errors of S3 from the reader of an archive."""

from __future__ import annotations

import time
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, suppress
from typing import TYPE_CHECKING

from anchor.backup.locations import LocationError, Problem

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterable

    from anchor.backup.locations import Location, StoredObject

MAX_OBJECTS, MAX_OBJECT_BYTES = 8, 1 << 20


class ReadAhead:
    """Reads a location. If an early download fails, ``read`` repeats it and raises its error.

    It downloads the next small segments while the current one is applied. Six hours of changes can
    have 10,800 segments, so without this the latency of S3 would decide how long a restore takes.
    """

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


MAX_SECONDS = 300.0  # without any progress
FIRST_PAUSE_SECONDS, MAX_PAUSE_SECONDS = 0.5, 15.0


class RetryingLocation:
    """A :class:`~anchor.backup.locations.Location` whose reads and listings resume after errors.

    A server that has never responded is not waited for, because its address is probably wrong.
    ``on_retry`` gets one line before each pause.
    """

    def __init__(self, location: Location, on_retry: Callable[[str], object]) -> None:
        self._location = location
        self._on_retry = on_retry
        self._has_responded = False
        self._paused_seconds = 0.0  # since the last progress

    def __str__(self) -> str:
        return str(self._location)

    def read(self, name: str) -> Generator[bytes]:
        done_bytes = 0
        while True:
            position = 0
            try:
                for chunk in self._location.read(name):
                    position += len(chunk)
                    if position > done_bytes:
                        rest, done_bytes = chunk[done_bytes - position :], position
                        self._note_progress()
                        yield rest
            except LocationError as error:
                self._pause(error)
            else:
                return

    def list(self, prefix: str = "", start_after: str = "") -> Generator[StoredObject]:
        while True:
            try:
                for stored in self._location.list(prefix, start_after):
                    start_after = stored.name
                    self._note_progress()
                    yield stored
            except LocationError as error:
                self._pause(error)
            else:
                self._note_progress()
                return

    def create(self, name: str, chunks: Iterable[bytes]) -> bool:
        return self._location.create(name, chunks)

    def replace(self, name: str, content: bytes) -> None:
        self._location.replace(name, content)

    def delete(self, *names: str) -> None:
        self._location.delete(*names)

    def _note_progress(self) -> None:
        self._has_responded, self._paused_seconds = True, 0.0

    def _pause(self, error: LocationError) -> None:
        """Wait before the next attempt, or raise the error."""
        is_transient = error.problem is Problem.DOWN and (error.is_busy or self._has_responded)
        left_seconds = MAX_SECONDS - self._paused_seconds
        if not is_transient or left_seconds <= 0:
            raise error
        seconds = min(MAX_PAUSE_SECONDS, FIRST_PAUSE_SECONDS + self._paused_seconds)
        self._on_retry(f"{error}; retrying in {seconds:g} s, for up to {left_seconds:.0f} s")
        time.sleep(seconds)
        self._paused_seconds += seconds
