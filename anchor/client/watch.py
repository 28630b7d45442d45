"""Blocking iterators over changes and over election leaders."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Generic, Self, TypeVar

from anchor.client.core.elections import Leader
from anchor.client.core.fork_safety import tell_in_child
from anchor.client.entries import Change
from anchor.client.sync_io import at_once

if TYPE_CHECKING:
    from types import TracebackType

    from anchor.client.core.watch_resume import Followed, Following

T = TypeVar("T")


class _Iterator(Generic[T]):
    """A blocking iterator that yields events until it is closed."""

    def __init__(self, followed: Followed[T]) -> None:
        self._followed = followed
        self._reading = threading.Lock()
        at_once(followed.begin())
        tell_in_child(self)

    def forked(self) -> None:
        """Leave the connection to the parent process; the child reconnects on its next read."""
        stream = self._followed.leave()
        if self._reading.locked():
            # The reading thread does not exist in the child, and closing would wait for it.
            self._of_parent = stream
        elif stream is not None:
            stream.close()
        self._reading = threading.Lock()

    def __iter__(self) -> Self:
        return self

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    def close(self) -> None:
        """Close the iterator. A thread that waits for the next event stops iterating."""
        self._followed.close()
        if self._reading.acquire(blocking=False):  # otherwise the reading thread disconnects
            try:
                self._followed.let_go()
            finally:
                self._reading.release()

    def __next__(self) -> T:
        with self._reading:
            found = at_once(self._followed.next())
        if found is None:
            raise StopIteration
        return found


class Watch(_Iterator[Change]):
    """Yields each change once and in order. Call ``close``, or use ``with``.

    To resume after a restart, store ``revision`` and pass it as ``since``. Iterating raises
    Compacted if the next change was compacted, or Refused.
    """

    def __init__(self, following: Following) -> None:
        self._following = following
        super().__init__(following)

    @property
    def revision(self) -> int:
        """The revision up to which all changes were delivered."""
        return self._following.revision

    def begin_anew(self) -> None:
        """After Compacted, restart at the current revision, which ``revision`` then reports.

        Waits indefinitely for an unavailable cluster, and raises only permanent errors.
        """
        with self._reading:
            at_once(self._following.begin_anew())


class Leaders(_Iterator[Leader]):
    """Yields the current leader, then each new one. Call ``close``, or use ``with``."""
