"""A dashboard connected to a real cluster. It needs no terminal, so scripts can draw it too."""

from __future__ import annotations

import collections
import contextlib
import datetime as dt
import select
import signal
import socket
import threading
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Generic, Self, TypeVar

from anchor.tui.dashboard import Dashboard
from anchor.tui.model.collector import Collector, EventsReceived, PollerGroup, PollResult
from anchor.tui.model.tasks import TaskDone, TaskRunner
from anchor.tui.model.watcher import KeysChanged, KeyWatch

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence


@dataclass(frozen=True, slots=True)
class Quit:
    """A message that tells the UI thread to exit."""


class LiveDashboard:
    """Owned by the thread that creates it. Other threads send it messages through ``queue``.

    ``save_backup`` takes a file name and endpoints, and writes a backup from one of them.
    """

    def __init__(
        self,
        endpoints: Sequence[str],
        save_backup: Callable[[str, Sequence[str]], str],
        *,
        is_read_only: bool = False,
    ) -> None:
        self.queue: UiQueue[PollResult | KeysChanged | TaskDone | Quit] = UiQueue()
        self._collector = Collector(endpoints)
        self._pollers = PollerGroup(self.queue.put)
        self._key_watch = KeyWatch(self.queue.put)
        self._tasks = TaskRunner(self.queue.put, self._collector.addresses)
        self.dashboard = Dashboard(
            self._tasks,
            self._collector.view_model(time.monotonic(), _clock()),
            save_backup=save_backup,
            poll_now=self._pollers.poll_now,
            is_read_only=is_read_only,
        )

    def __enter__(self) -> Self:
        self._update_pollers()
        return self

    def __exit__(self, *_: object) -> None:
        self._pollers.stop()
        self._key_watch.stop()
        self.queue.close()

    def stop(self) -> None:
        """Make the dashboard exit. May be called from any thread."""
        self.queue.put(Quit())

    def process_messages(self) -> None:
        """Process all queued messages and update the dashboard."""
        for message in self.queue.take():
            if isinstance(message, TaskDone):
                self._tasks.finish(message)
            elif isinstance(message, Quit):
                self.dashboard.has_ended = True
            elif isinstance(message, KeysChanged):
                self.dashboard.on_keys_changed(message)
            else:
                self._collector.record(message)
                if isinstance(message, EventsReceived):  # the status has probably changed too
                    self._pollers.poll_now()
        self._update_pollers()
        self.dashboard.update(self._collector.view_model(time.monotonic(), _clock()))
        self._update_key_watch()

    def _update_key_watch(self) -> None:
        """Watch the displayed key prefix on the selected node."""
        prefix = self.dashboard.watched_prefix
        if prefix is None:
            self._key_watch.stop()
        else:
            endpoint = self._collector.endpoint_of(self.dashboard.selected)
            self._key_watch.watch(endpoint, prefix)

    def _update_pollers(self) -> None:
        fast = not self._collector.has_leader
        self._pollers.set_endpoints(self._collector.endpoints(), fast=fast)


def _clock() -> dt.datetime:
    return dt.datetime.now().astimezone()


# --------------------------------------------------------------------- ui queue
# A queue of messages from background threads to the UI thread.
#
# The UI thread waits for the terminal with ``poll``, so a socket pair is used to wake it.

Message = TypeVar("Message")


class UiQueue(Generic[Message]):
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
