"""Remembers the records that were read lately, as long as they are what the state has.

To look a key up in RocksDB takes some µs, which is most of what a read costs a node that answers
many at a time.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.fsm import expires

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.fsm import StateMachine

MOST_RECORDS, MOST_BYTES = 4096, 1 << 20
"""More would not stay in the processor's caches, and be no faster to find than in the store."""
PAUSE_KEYS = 16 * MOST_RECORDS
"""So many are looked up without being remembered, after it was found that few are read again."""


class LatelyRead:
    """The records of a state machine's keys.

    What has changed is known by its revision. Records of keys that end may change without one: they
    are looked up each time, as are all while changes have no revisions.
    """

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._records: dict[bytes, bytes | None] = {}
        self._size_bytes = 0
        self._revision = 0
        self._spared = 0  # lookups, by what is remembered now
        self._pause_keys = 0  # that are left of one

    def get(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Do what ``StateMachine.get_records`` does."""
        if self._pause_keys > 0:
            self._pause_keys -= len(keys)
            return self._machine.get_records(keys)
        if self._machine.revision != self._revision:
            self._follow()
        known = self._records
        missing = [key for key in keys if key not in known]
        self._spared += len(keys) - len(missing)
        if not missing:
            return [known[key] for key in keys]
        found = dict(zip(missing, self._machine.get_records(missing), strict=True))
        answer = [known[key] if key in known else found[key] for key in keys]
        if self._revision:
            self._remember(found)
        return answer

    def _follow(self) -> None:
        """Forget what has changed, or all if that is not known."""
        since, recent = self._revision, self._machine.recent
        self._revision = self._machine.revision
        if not since or since < recent.since or since > self._revision:
            self._forget()
            return
        forget = self._records.pop
        for changes in recent.after(since):
            for _, stored_key, _, _ in changes:
                forget(stored_key[1:], None)

    def _remember(self, found: dict[bytes, bytes | None]) -> None:
        for key, record in found.items():
            if record is None or not expires(record):
                self._records[key] = record
                self._size_bytes += len(key) + len(record or b"")
        if len(self._records) > MOST_RECORDS and self._spared < MOST_RECORDS // 4:
            self._pause_keys = PAUSE_KEYS
        if len(self._records) > MOST_RECORDS or self._size_bytes > MOST_BYTES:
            self._forget()

    def _forget(self) -> None:
        self._records.clear()
        self._size_bytes = self._spared = 0
