"""Reports a configuration's changes and errors to the application.

Nothing is queued. When a callback returns, the next call describes the step from the snapshot that
it was given to the newest one. A slow callback therefore holds one old snapshot at most.
"""

from __future__ import annotations

import logging
import math
from typing import TYPE_CHECKING, Generic, TypeVar

from anchor.client.config.mirror import tree_of
from anchor.client.config.snapshot import ConfigUpdate, K, key_like

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.client.config.mirror import Mirror
    from anchor.client.config.snapshot import ConfigSnapshot
    from anchor.client.errors import ClientError

T = TypeVar("T")

_log = logging.getLogger("anchor.client")


class Callbacks(Generic[K]):
    """Calls ``on_change`` and ``on_error``, one call at a time."""

    def __init__(
        self,
        on_change: Callable[[ConfigUpdate[K]], object] | None,
        on_error: Callable[[ClientError], object] | None,
    ) -> None:
        _check_callable(on_change, "on_change")
        _check_callable(on_error, "on_error")
        self._on_change: Callable[[ConfigUpdate[K]], object] | None = on_change
        self._on_error = on_error
        self._reported: ConfigSnapshot[K]  # set by ``start_at``
        self._reported_error: tuple[type, object] | None = None

    def start_at(self, snapshot: ConfigSnapshot[K]) -> None:
        """Set the snapshot after which changes are reported. Call it before ``run``."""
        self._reported = snapshot

    async def run(self, mirror: Mirror[K]) -> None:
        """Report until the runtime stops."""

        def has_changed() -> bool:
            return tree_of(mirror.snapshot) is not tree_of(self._reported)

        while True:
            await mirror.runtime.wait_until(
                lambda: has_changed() or _kind(mirror.error) != self._reported_error, math.inf
            )
            await self._report_error(mirror)
            if has_changed():
                await self._report_change(mirror)

    async def _report_error(self, mirror: Mirror[K]) -> None:
        error = mirror.error
        is_new, self._reported_error = _kind(error) != self._reported_error, _kind(error)
        if error is None or not is_new:
            return
        if self._on_error is None:
            _log.warning("the configuration %r is not being updated: %s", mirror.prefix, error)
        else:
            await _call(mirror, self._on_error, error)

    async def _report_change(self, mirror: Mirror[K]) -> None:
        previous, current = self._reported, mirror.snapshot
        changed: dict[K, bytes | None] = {}
        if self._on_change is not None:
            for part in tree_of(current).changes_since(tree_of(previous)):
                changed.update({key_like(mirror.prefix, key): part[key] for key in part})
                await mirror.runtime.pause()
        self._reported = current
        if changed and self._on_change is not None:
            await _call(mirror, self._on_change, ConfigUpdate(previous, current, changed))


async def _call(mirror: Mirror[K], callback: Callable[[T], object], argument: T) -> None:
    if (failure := await mirror.runtime.call(callback, argument)) is not None:
        _log.error("a callback of the configuration %r failed", mirror.prefix, exc_info=failure)


def _kind(error: ClientError | None) -> tuple[type, object] | None:
    """Return what repetitions of an error have in common."""
    return None if error is None else (type(error), getattr(error, "code", None))


def _check_callable(callback: object, name: str) -> None:
    if callback is not None and not callable(callback):
        raise TypeError(f"{name} must be a function or None, not {type(callback).__name__}")
