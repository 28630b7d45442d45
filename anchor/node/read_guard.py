"""Stops the node when a client's read finds the state unreadable."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.fsm import FsmError
from anchor.replica.errors import Stopping
from anchor.storage import StorageError

if TYPE_CHECKING:
    from collections.abc import Callable


class ReadGuard:
    """A reusable block that reads the state. A failed disk or a corrupt record calls ``stop``.

    The block then raises Stopping, which tells the client to try another node.
    """

    def __init__(self, stop: Callable[[Exception], None]) -> None:
        self._stop = stop

    def __enter__(self) -> None:
        pass

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        if error is not None and (failure := self.convert(error)) is not None:
            raise failure from None

    def convert(self, error: BaseException) -> Stopping | None:
        """If the error means an unreadable state, stop the node and return the client's error."""
        if not isinstance(error, StorageError | FsmError):
            return None
        self._stop(error)
        return Stopping("the node is stopping; nothing was read")
