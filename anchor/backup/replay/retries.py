"""Lets a reader outlast a busy or briefly unreachable S3 server."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from anchor.backup.locations import LocationError, Problem

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterable

    from anchor.backup.locations import Location, StoredObject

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
