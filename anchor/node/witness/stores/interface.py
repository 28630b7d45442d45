"""The operations and errors that all backends have in common."""

from __future__ import annotations

from typing import NamedTuple, Protocol

MAX_RECORD_BYTES = 1 << 16
"""A read returns at most this much of a record, so a larger one appears damaged."""


class WitnessError(Exception):
    """An operation failed. The message is one line, without secrets and without the location."""


class UnsafeStorageError(WitnessError):
    """The location can never be a witness, so another attempt is pointless."""


class Stored(NamedTuple):
    """A record's content, and the tag with which it can be replaced."""

    data: bytes
    tag: str


class Backend(Protocol):
    """One record. The methods block, are thread-safe, and raise WitnessError."""

    def prepare(self) -> None:
        """Check that the location may hold a new record."""

    def identify(self) -> str:
        """Return a text that changes if other storage appears at the location."""

    def read(self) -> Stored | None:
        """Return the latest record, or None if the storage reports that there is none."""

    def create(self, data: bytes) -> bool:
        """Store the record durably; return False if there is one."""

    def swap(self, tag: str, data: bytes) -> bool:
        """Replace the record durably if it still has this tag.

        True is exact. False can also follow a success whose response was lost.
        """

    def delete(self) -> None:
        """Delete the record, if there is one."""

    def sibling(self, suffix: str) -> Backend:
        """Return the backend for another record, whose name is this one's with a suffix."""
