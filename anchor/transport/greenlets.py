"""Tracks the transport's greenlets by name."""

from __future__ import annotations

from typing import TYPE_CHECKING

from gevent.pool import Group

if TYPE_CHECKING:
    from collections.abc import Callable

    from gevent import Greenlet


class GreenletGroup:
    """Spawns named greenlets and waits for them to exit."""

    def __init__(self) -> None:
        self._names: dict[Greenlet[..., None], str] = {}
        self._group = Group()

    @property
    def running(self) -> list[str]:
        """The names of the greenlets that are still running."""
        return list(self._names.values())

    def spawn(self, name: str, run: Callable[[], None]) -> Greenlet[..., None]:
        """Spawn a greenlet without yielding."""
        greenlet = self._group.spawn(run)
        self._names[greenlet] = name
        greenlet.link(self._names.pop)
        return greenlet

    def join(self, timeout_seconds: float) -> bool:
        """Wait for all greenlets. Return False if some are still running at the timeout."""
        self._group.join(timeout_seconds)
        return not self._names
