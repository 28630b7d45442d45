"""Runs one-off requests in background threads, so that the UI thread never waits for a node.

Only one task per purpose runs at a time, and later ones are queued. With ``latest``, a task
replaces the queued ones: a user who scrolls through a list only needs the last value.
"""

from __future__ import annotations

import threading
from dataclasses import dataclass
from typing import TYPE_CHECKING

from anchor.tui.model.client import DashboardClient

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence


@dataclass(frozen=True, slots=True)
class TaskDone:
    """A message that a task has finished. ``deliver`` calls its callback."""

    purpose: str
    deliver: Callable[[], None]


class TaskRunner:
    """Runs each job in its own thread. Everything else happens on the UI thread."""

    def __init__(
        self, post: Callable[[TaskDone], None], addresses: Callable[[], Sequence[str]]
    ) -> None:
        self._post = post
        self._addresses = addresses
        self._running: set[str] = set()
        self._waiting: dict[str, list[Callable[[], None]]] = {}

    def run[T](
        self,
        purpose: str,
        job: Callable[[DashboardClient], T],
        on_done: Callable[[T | Exception], None],
        *,
        latest: bool = False,
    ) -> None:
        """Start or queue a job. ``on_done`` gets its result or exception, on the UI thread."""
        if purpose in self._running:
            waiting = self._waiting.setdefault(purpose, [])
            if latest:
                waiting.clear()
            waiting.append(lambda: self.run(purpose, job, on_done))
            return
        self._running.add(purpose)
        addresses = self._addresses()

        def work() -> None:
            try:
                with DashboardClient(addresses, sessions=False) as client:
                    result: T | Exception = job(client)
            except Exception as error:  # noqa: BLE001 - the callback displays every error
                result = error
            self._post(TaskDone(purpose, lambda: on_done(result)))

        threading.Thread(target=work, daemon=True, name=f"{purpose} task").start()

    def finish(self, done: TaskDone) -> None:
        """Deliver a result and start the next queued task with the same purpose."""
        self._running.discard(done.purpose)
        done.deliver()
        waiting = self._waiting.get(done.purpose)
        if waiting and done.purpose not in self._running:
            waiting.pop(0)()
