"""A queue of messages from background threads to the UI thread.

The UI thread waits for the terminal with ``poll``, so a socket pair is used to wake it.
"""

from __future__ import annotations

import collections
import contextlib
import select
import signal
import socket
import threading
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator


class UiQueue[Message]:
    """A FIFO queue. Any thread may ``put``; one thread takes and waits."""

    def __init__(self) -> None:
        self._messages: collections.deque[Message] = collections.deque()
        self._reader, self._writer = socket.socketpair()
        self._reader.setblocking(False)
        self._writer.setblocking(False)

    def put(self, message: Message, *, wakes: bool = True) -> None:
        """Queue a message. Unless ``wakes`` is False, also wake the UI thread."""
        self._messages.append(message)
        if not wakes:
            return
        with contextlib.suppress(OSError):  # full: already woken; closed: no reader
            self._writer.send(b"\0")

    def listen_to_signals(self) -> None:
        """Make signals end ``wait``, so that the loop runs after each signal handler."""
        signal.set_wakeup_fd(self._writer.fileno(), warn_on_full_buffer=False)

    def take(self) -> Iterator[Message]:
        """Yield all queued messages."""
        with contextlib.suppress(OSError):
            self._reader.recv(4096)
        while self._messages:
            yield self._messages.popleft()

    def wait(self, descriptor: int, seconds: float) -> bool:
        """Wait for a message or for input on a descriptor. Return True if the descriptor closed."""
        poll = select.poll()
        poll.register(self._reader, select.POLLIN)
        poll.register(descriptor, select.POLLIN)
        closed = select.POLLHUP | select.POLLERR | select.POLLNVAL
        return any(
            ready == descriptor and events & closed for ready, events in poll.poll(1000 * seconds)
        )

    def close(self) -> None:
        """Stop listening to signals and close the sockets."""
        if threading.current_thread() is threading.main_thread():
            signal.set_wakeup_fd(-1)
        self._reader.close()
        self._writer.close()
