"""Watches as iterators that block, for threads and greenlets."""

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
    """What happens, one after the other, until it is closed."""

    def __init__(self, followed: Followed[T]) -> None:
        self._followed = followed
        self._reading = threading.Lock()
        at_once(followed.begin())
        tell_in_child(self)

    def forked(self) -> None:
        """Leave the connection to the parent, and go on over another one."""
        stream = self._followed.leave()
        if self._reading.locked():
            # By a thread that is not here: to close what it reads would wait for it.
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
        """End it, also for another thread that waits for what comes next."""
        self._followed.close()
        if self._reading.acquire(blocking=False):  # else whoever reads lets go of it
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
    """Changes in their order, each once, without end: an iterator. ``close`` it, or use ``with``.

    ``revision``: all changes up to there have been given out. A program that remembers it can end,
    begin anew and go on behind it with ``since``. To wait for the next change raises Compacted if
    it is forgotten, or Refused.
    """

    def __init__(self, following: Following) -> None:
        self._following = following
        super().__init__(following)

    @property
    def revision(self) -> int:
        """Up to where all changes have been given out."""
        return self._following.revision

    def begin_anew(self) -> None:
        """After Compacted, go on with what changes from now on: ``revision`` says where that is.

        It waits for the cluster as long as it takes; raises what waiting would not change.
        """
        with self._reading:
            at_once(self._following.begin_anew())


class Leaders(_Iterator[Leader]):
    """Who leads, and whoever does after that, without end. ``close`` it, or use ``with``."""
