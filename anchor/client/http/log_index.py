"""The results of writes that are an ``int`` and know their revision."""

from __future__ import annotations

from typing import Self


class LogIndex(int):
    """The Raft log index of a write: an ``int`` that also has the write's ``revision``.

    Log indexes and revisions are different numbers, so the client uses ``revision`` wherever it
    expects one. Adding or subtracting a number shifts both: ``revision=index - 1`` reads the state
    before the write. ``revision`` is 0 if it is unknown.
    """

    revision: int

    def __new__(cls, index: int, revision: int = 0) -> Self:
        self = int.__new__(cls, index)
        self.revision = revision
        return self

    def __add__(self, other: int) -> int:
        return self._shifted(int.__add__(self, other), other)

    __radd__ = __add__

    def __sub__(self, other: int) -> int:
        return self._shifted(int.__sub__(self, other), other)

    def _shifted(self, index: int, operand: object) -> int:
        if type(operand) is not int:  # such as a float, or the distance between two indexes
            return index
        return LogIndex(index, self.revision and max(0, self.revision + index - int(self)))


class DeletedCount(int):
    """The number of keys that ``delete_prefix`` deleted.

    ``revision`` is the revision at which the deletion was complete. It differs from
    ``first_revision`` if the keys were deleted in several batches.
    """

    first_revision: int = 0
    revision: int = 0
