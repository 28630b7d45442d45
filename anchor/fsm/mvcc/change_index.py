"""An index of recent changes by key, so that a historical read visits only its own keys."""

from __future__ import annotations

from bisect import bisect_left, insort
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from anchor.fsm.mvcc.records import Change


class ChangeIndex:
    """The changes of the entries that end after revision ``since``, up to revision ``through``."""

    def __init__(self, revision: int) -> None:
        self.since = self.through = revision
        self._keys: list[bytes] = []  # in order
        # A change is found by its position in its entry, where a stub may be replaced later.
        self._places: dict[bytes, list[tuple[int, int, list[Change]]]] = {}

    def add(self, changes: list[Change]) -> None:
        """Add the changes of an entry."""
        for position, (revision, key, _, _) in enumerate(changes):
            if key in self._places:
                insort(self._places[key], (revision, position, changes))
            else:
                self._places[key] = [(revision, position, changes)]
                insort(self._keys, key)

    def remove_oldest(self, changes: list[Change]) -> None:
        """Remove the changes of the oldest entry."""
        for _, key, _, _ in changes:
            del self._places[key][0]
            if not self._places[key]:
                del self._places[key], self._keys[bisect_left(self._keys, key)]

    def net_changes(
        self, revision: int, start: bytes, end: bytes, max_keys: int
    ) -> list[Change] | None:
        """Return one change for each key in a range, which sums up those after ``revision``.

        Returns None if that would visit more than ``max_keys`` keys.
        """
        first, stop = bisect_left(self._keys, start), bisect_left(self._keys, end)
        if stop - first > max_keys:
            return None
        found: list[Change] = []
        for key in self._keys[first:stop]:
            places = self._places[key]
            changed_at, position, changes = places[-1]
            if changed_at > revision:
                _, _, after, _ = changes[position]
                _, position, changes = places[bisect_left(places, (revision + 1,))]
                _, _, _, before = changes[position]
                found.append((changed_at, key, after, before))
        return found
