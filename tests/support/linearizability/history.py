"""The operations that make up a history."""

from __future__ import annotations

from enum import Enum
from math import inf
from typing import NamedTuple


class Kind(Enum):
    """The type of request."""

    GET = "get"
    PUT = "put"
    DELETE = "delete"


class Outcome(Enum):
    """The result of a request, as far as its client knows."""

    DONE = "done"
    REJECTED = "rejected"  # 412: the condition failed
    UNKNOWN = "unknown"  # it may take effect at any later time, or never


class Operation(NamedTuple):
    """One request, from its first attempt to the response that decided it.

    ``expected`` is the condition of a write, or of a transaction that reads the key: the required
    ``mod_index``, 0 for an absent key, or None for no condition. ``etag`` is the ``mod_index`` in
    the response: that of the value read or put, or the current one if the condition failed. It is
    None if the response had none.

    ``revision`` is the revision that the write created, or at which the response was computed. The
    operations of a transaction have the same ``transaction``, client, times and revision, and
    distinct keys. A rejected transaction does not reveal which condition failed.
    """

    client: str
    kind: Kind
    key: str
    began: float
    ended: float = inf
    outcome: Outcome = Outcome.UNKNOWN
    value: str | None = None  # the value put or read; None for an absent key
    etag: int | None = None
    expected: int | None = None
    revision: int | None = None
    transaction: str | None = None

    @property
    def deadline(self) -> float:
        """The latest time at which the operation can have taken effect."""
        return inf if self.outcome is Outcome.UNKNOWN else self.ended
