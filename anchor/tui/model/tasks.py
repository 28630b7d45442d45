"""What takes time is done elsewhere: the one who draws never waits for a node.

An errand has a purpose, and one of each purpose is under way at a time. Those that follow wait
their turn, or if only the ``latest`` is of interest, take the place of those that wait: whoever
runs through a list wants to see the value where he stops.
"""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

from anchor.frozen import frozen
from anchor.tui.model.client import DashboardClient

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

T = TypeVar("T")


class Errands(Protocol):
    """Does things with a client, and hands the result, or the error, to ``then``."""

    def run(
        self,
        purpose: str,
        job: Callable[[DashboardClient], T],
        then: Callable[[T | Exception], None],
        *,
        latest: bool = False,
    ) -> None:
        """Begin with it; ``then`` is called later, by the one who draws."""


@frozen
class Done:
    """The result of an errand; ``deliver`` hands it over."""

    purpose: str
    deliver: Callable[[], None]


class ThreadedErrands:
    """Runs each errand in a thread. Everything but the job itself is for the one who draws."""

    def __init__(
        self, tell: Callable[[Done], None], addresses: Callable[[], Sequence[str]]
    ) -> None:
        self._tell = tell
        self._addresses = addresses
        self._under_way: set[str] = set()
        self._waiting: dict[str, list[Callable[[], None]]] = {}

    def run(
        self,
        purpose: str,
        job: Callable[[DashboardClient], Any],
        then: Callable[[Any], None],
        *,
        latest: bool = False,
    ) -> None:
        """Begin with it, or remember it for later."""
        if purpose in self._under_way:
            waiting = self._waiting.setdefault(purpose, [])
            if latest:
                waiting.clear()
            waiting.append(lambda: self.run(purpose, job, then))
            return
        self._under_way.add(purpose)
        addresses = self._addresses()

        def work() -> None:
            try:
                with DashboardClient(addresses, sessions=False) as client:
                    result: object = job(client)
            except Exception as error:  # noqa: BLE001 - whatever it is, it is shown where it was asked for
                result = error
            self._tell(Done(purpose, lambda: then(result)))

        threading.Thread(target=work, daemon=True, name=f"{purpose} errand").start()

    def finish(self, done: Done) -> None:
        """Hand over a result, and begin with what was asked for meanwhile."""
        self._under_way.discard(done.purpose)
        done.deliver()
        waiting = self._waiting.get(done.purpose)
        if waiting and done.purpose not in self._under_way:
            waiting.pop(0)()
