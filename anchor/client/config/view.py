"""The reading side of a configuration, which is the same in both clients."""

from __future__ import annotations

import inspect
import threading
from abc import abstractmethod
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from anchor.client.clock import clock
from anchor.client.config.snapshot import K
from anchor.client.core.arguments import check_seconds, to_revision

if TYPE_CHECKING:
    from collections.abc import ItemsView, Iterator, KeysView, ValuesView

    from anchor.client.config.mirror import Mirror
    from anchor.client.config.snapshot import ConfigSnapshot
    from anchor.client.core.operations import Operations
    from anchor.client.errors import ClientError


class _Copy(threading.local):
    """The instruction that last called ``keys`` in this thread, and the snapshot that it got.

    ``dict(config)`` and ``**config`` call ``keys`` and then look up each key, so an update between
    those calls would mix two revisions or raise KeyError. Python has no hook for copying a mapping,
    but all the calls of one copy come from the same instruction, which identifies them.
    """

    pinned: tuple[object, ConfigSnapshot[Any]] | None = None


def _calling_instruction() -> object:
    """Identify the instruction that called the caller of this function."""
    frame = inspect.currentframe()
    frame = frame and frame.f_back and frame.f_back.f_back
    return frame and (id(frame), frame.f_code, frame.f_lasti)


class ConfigView(Mapping[K, bytes]):
    """A mapping that reads from the newest snapshot of a mirror. Reading never waits."""

    def __init__(self, operations: Operations[Any]) -> None:
        self._operations = operations
        self._copy = _Copy()

    @abstractmethod
    def _current_mirror(self) -> Mirror[K]: ...

    def snapshot(self) -> ConfigSnapshot[K]:
        """Return the current keys and values as a mapping that never changes. Nothing is copied."""
        return self._current_mirror().snapshot

    @property
    def revision(self) -> int:
        """The revision up to which all changes are visible."""
        return self.snapshot().revision

    @property
    def staleness(self) -> float:
        """An upper bound, in seconds, on the age of any write that is not visible yet."""
        confirmed_at = self._current_mirror().confirmed_at
        return clock() - confirmed_at

    @property
    def error(self) -> ClientError | None:
        """Why updates are interrupted, or None if no error has occurred since they last worked."""
        return self._current_mirror().error

    def __getitem__(self, key: str | bytes) -> bytes:
        if (pinned := self._copy.pinned) is not None:
            if pinned[0] == _calling_instruction():
                return pinned[1][key]
            self._copy.pinned = None
        return self.snapshot()[key]

    def __iter__(self) -> Iterator[K]:
        return iter(self.snapshot())

    def __len__(self) -> int:
        return len(self.snapshot())

    def keys(self) -> KeysView[K]:
        """Return the keys of the current snapshot."""
        snapshot = self.snapshot()
        if instruction := _calling_instruction():
            self._copy.pinned = instruction, snapshot
        return snapshot.keys()

    def items(self) -> ItemsView[K, bytes]:
        """Return the items of the current snapshot."""
        return self.snapshot().items()

    def values(self) -> ValuesView[bytes]:
        """Return the values of the current snapshot."""
        return self.snapshot().values()

    async def _wait_for(self, revision: int | None, timeout: float | None) -> ConfigSnapshot[K]:
        if revision is not None:
            revision = to_revision(revision, "revision")
        if timeout is None:
            timeout = self._operations.timeout
        check_seconds(timeout, "timeout")
        return await self._current_mirror().wait_for(revision, timeout)
