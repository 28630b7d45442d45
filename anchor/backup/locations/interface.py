"""The operations and errors that all locations have in common."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from typing import TYPE_CHECKING, Protocol

from anchor.storage.errors import StorageError

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable

CHUNK_BYTES = 1 << 18  # the usual size of a chunk that is read


class Problem(StrEnum):
    """The class of a location's failure."""

    DOWN = "down"  # unreachable, too slow or failing
    DENIED = "denied"  # wrong credentials, settings or permissions
    FULL = "full"
    MISSING = "missing"  # no such object, directory or bucket


class LocationError(StorageError):
    """An operation failed. The message is one line without secrets: ``address: reason``.

    ``reason`` names no object, so it stays the same for as long as the cause does. ``is_busy``
    means that the server has asked for a retry.
    """

    def __init__(
        self, problem: Problem, address: str, reason: str, *, is_busy: bool = False
    ) -> None:
        super().__init__(f"{address}: {reason}")
        self.problem = problem
        self.address = address
        self.reason = reason
        self.is_busy = is_busy


@dataclass(frozen=True, slots=True)
class StoredObject:
    """An entry of a listing. ``modified_at`` is a Unix time by the storage's clock."""

    name: str
    size_bytes: int
    modified_at: float


class Location(Protocol):
    """A set of objects, most of which never change. Every method raises LocationError.

    Names are relative paths with ``/`` between their parts. ``str()`` returns the address.
    """

    def create(self, name: str, chunks: Iterable[bytes]) -> bool:
        """Store an object, durably and completely or not at all; return False if it exists.

        An exception from ``chunks`` is passed on.
        """
        ...

    def replace(self, name: str, content: bytes) -> None:
        """Store a small object atomically, whether or not it exists."""
        ...

    def read(self, name: str) -> Generator[bytes]:
        """Yield an object's content."""
        ...

    def list(self, prefix: str = "", start_after: str = "") -> Generator[StoredObject]:
        """Yield the objects whose names extend ``prefix`` and follow ``start_after``, sorted."""
        ...

    def delete(self, *names: str) -> None:
        """Delete those of the objects that exist."""
        ...
