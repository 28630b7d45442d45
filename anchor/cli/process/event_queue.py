"""An event queue that signal handlers can write to."""

from __future__ import annotations

import collections
import contextlib
import select
import signal
import socket
import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

TERMINATION_SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT)


class EventQueue:
    """An event queue for one consumer thread, fed by other threads and by signal handlers.

    ``queue.Queue`` is not enough: a signal that arrives just before the thread blocks on a lock
    does not wake it. This queue blocks on a socket instead, to which the interpreter writes for
    each signal (``signal.set_wakeup_fd``).
    """

    def __init__(self) -> None:
        self._events: collections.deque[object] = collections.deque()
        self._wake_reader, self._wake_writer = socket.socketpair()
        self._wake_reader.setblocking(False)
        self._wake_writer.setblocking(False)

    def wake_on_signals(self) -> None:
        """Wake the consumer on signals, so that their handlers can run and ``put`` events."""
        signal.set_wakeup_fd(self._wake_writer.fileno(), warn_on_full_buffer=False)

    def on_termination_signal(self, handler: Callable[[signal.Signals], None]) -> None:
        """Call ``handler`` for the termination signals that this process does not ignore."""
        self.wake_on_signals()
        for number in TERMINATION_SIGNALS:
            if signal.getsignal(number) != signal.SIG_IGN:
                signal.signal(number, lambda received, _: handler(signal.Signals(received)))

    def put(self, event: object) -> None:
        """Add an event. Safe to call from any thread or signal handler."""
        self._events.append(event)
        with contextlib.suppress(OSError):  # full: a wake-up is pending; closed: no consumer
            self._wake_writer.send(b"\0")

    def get(self, timeout: float | None) -> object | None:
        """Wait for an event; None if there is none within ``timeout`` seconds."""
        deadline = None if timeout is None else time.monotonic() + timeout
        while not self._events:
            remaining = None if deadline is None else deadline - time.monotonic()
            if remaining is not None and remaining <= 0:
                return None
            if select.select([self._wake_reader], [], [], remaining)[0]:
                self._wake_reader.recv(4096)
        return self._events.popleft()

    def close(self) -> None:
        """Stop signal wake-ups and close the sockets."""
        signal.set_wakeup_fd(-1)
        self._wake_reader.close()
        self._wake_writer.close()
