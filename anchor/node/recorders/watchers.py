"""Tracks the watch streams that are behind. A stream that keeps up costs nothing here."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple, Protocol

from anchor.node.recorders.load_meter import current_client

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.recorders.load_meter import Client

MIN_BEHIND_SECONDS = 0.25  # Every busy stream is briefly behind.


class Position(NamedTuple):
    """A watched key or prefix, in stored form, whose changes are sent up to ``revision``."""

    stored_key: bytes
    is_prefix: bool
    revision: int


class Stream(Protocol):
    """A stream of one or more watches."""

    def position(self) -> Position | None:
        """Return the position of the watch whose changes are sent next, if there is one."""


class LaggingStreams:
    """The streams that have changes left to send, in the order in which they fell behind."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._streams: dict[Stream, tuple[float, Client]] = {}

    def add(self, stream: Stream, api: str) -> None:
        """Mark a stream as behind, unless it is already. Call this on the stream's greenlet."""
        if stream not in self._streams:
            self._streams[stream] = self._clock(), current_client(api)

    def discard(self, stream: Stream) -> None:
        """Mark a stream as up to date or closed."""
        self._streams.pop(stream, None)

    def slowest(self) -> list[tuple[Stream, Client, float]]:
        """Return each stream with its client and the seconds since it was up to date."""
        now = self._clock()
        return [
            (stream, client, now - since)
            for stream, (since, client) in self._streams.items()
            if now - since >= MIN_BEHIND_SECONDS
        ]
