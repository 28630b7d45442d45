"""What other threads have to say to the one that draws.

A terminal can only be waited for with ``select``, so news wakes its reader through a socket.
"""

from __future__ import annotations

import collections
import contextlib
import select
import signal
import socket
import threading
from typing import TYPE_CHECKING, Generic, TypeVar

if TYPE_CHECKING:
    from collections.abc import Iterator

News = TypeVar("News")


class Inbox(Generic[News]):
    """News in the order it came. Any thread may ``put``; one takes, and waits."""

    def __init__(self) -> None:
        self._news: collections.deque[News] = collections.deque()
        self._awake, self._wake = socket.socketpair()
        self._awake.setblocking(False)
        self._wake.setblocking(False)

    def put(self, news: News, *, wakes: bool = True) -> None:
        """Leave news, and wake who waits, unless it can wait until something else does."""
        self._news.append(news)
        if not wakes:
            return
        with contextlib.suppress(OSError):  # full: it is awake; closed: nobody waits any more
            self._wake.send(b"\0")

    def listen_to_signals(self) -> None:
        """Be woken by signals too, so that their handlers are followed by a look around."""
        signal.set_wakeup_fd(self._wake.fileno(), warn_on_full_buffer=False)

    def take(self) -> Iterator[News]:
        """Take all there is."""
        with contextlib.suppress(OSError):
            self._awake.recv(4096)
        while self._news:
            yield self._news.popleft()

    def wait(self, descriptor: int, seconds: float) -> bool:
        """Wait for news, or until something can be read from a descriptor; tell if it has ended."""
        poll = select.poll()
        poll.register(self._awake, select.POLLIN)
        poll.register(descriptor, select.POLLIN)
        ended = select.POLLHUP | select.POLLERR | select.POLLNVAL
        return any(at == descriptor and what & ended for at, what in poll.poll(1000 * seconds))

    def close(self) -> None:
        """Let go of signals and sockets."""
        if threading.current_thread() is threading.main_thread():
            signal.set_wakeup_fd(-1)
        self._awake.close()
        self._wake.close()
