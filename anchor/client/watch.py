"""Blocking iterators over changes and over election leaders."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Generic, Self, TypeVar

from anchor.client.core.elections import Leader
from anchor.client.core.fork_safety import reset_after_fork
from anchor.client.entries import Change
from anchor.client.sync_io import run_sync

if TYPE_CHECKING:
    from anchor.client.core.watch_resume import EventSource, ResumingWatch

T = TypeVar("T")


class _Iterator(Generic[T]):
    """A blocking iterator that yields events until it is closed."""

    def __init__(self, source: EventSource[T]) -> None:
        self._source = source
        self._reading = threading.Lock()
        run_sync(source.start())
        reset_after_fork(self)

    def forked(self) -> None:
        """Leave the connection to the parent process; the child reconnects on its next read."""
        stream = self._source.detach()
        if self._reading.locked():
            # The reading thread does not exist in the child, and closing would wait for it.
            self._parent_stream = stream
        elif stream is not None:
            stream.close()
        self._reading = threading.Lock()

    def __iter__(self) -> Self:
        return self

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the iterator. A thread that waits for the next event stops iterating."""
        self._source.close()
        if self._reading.acquire(blocking=False):  # otherwise the reading thread disconnects
            try:
                self._source.disconnect()
            finally:
                self._reading.release()

    def __next__(self) -> T:
        with self._reading:
            event = run_sync(self._source.next())
        if event is None:
            raise StopIteration
        return event


class Watch(_Iterator[Change]):
    """Yields each change once and in order. Call ``close``, or use ``with``.

    To resume after a restart, store ``revision`` and pass it as ``since``. Iterating raises
    Compacted if the next change was compacted, or Refused.
    """

    def __init__(self, following: ResumingWatch) -> None:
        self._watch = following
        super().__init__(following)

    @property
    def revision(self) -> int:
        """The revision up to which all changes were delivered."""
        return self._watch.revision

    def begin_anew(self) -> None:
        """After Compacted, restart at the current revision, which ``revision`` then reports.

        Waits indefinitely for an unavailable cluster, and raises only permanent errors.
        """
        with self._reading:
            run_sync(self._watch.restart())


class Leaders(_Iterator[Leader]):
    """Yields the current leader, then each new one. Call ``close``, or use ``with``."""
