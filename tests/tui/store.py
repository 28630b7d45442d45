"""An in-memory dashboard client, and a task runner that runs jobs immediately."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from anchor.client import Change, Compacted, Entry, KeyPage, ListedKey, PreconditionFailed
from anchor.tui.model.client import Look
from anchor.tui.model.key_history import Stage, stage_of
from anchor.tui.model.locks import LockPage, Place

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.tui.model.ttl import Ending


class Store:
    """A fake :class:`anchor.tui.model.client.DashboardClient`.

    ``membership_calls`` records the membership changes that were requested.
    """

    endpoints = ("10.0.0.1:8001",)

    def __init__(self, **values: str | bytes) -> None:
        self.entries: dict[bytes, Entry] = {}
        self.index = 100
        self.revision = self.oldest_revision = 1
        self.changes: list[Change] = []
        self.endings: dict[bytes, Ending] = {}
        self.places: list[Place] | None = []
        self.asked = 0
        self.done: list[str] = []
        self.trouble: Exception | None = None
        for key, value in values.items():
            self.put(key.replace("__", "/").encode(), value)

    def put(self, key: bytes, value: str | bytes) -> int:
        if self.trouble is not None:
            raise self.trouble
        self.index += 1
        self.revision += 1
        raw = value.encode() if isinstance(value, str) else value
        old = self.entries.get(key)
        made = (old.create_index, old.create_revision) if old else (self.index, self.revision)
        version = old.version + 1 if old else 1
        entry = Entry(key, raw, made[0], self.index, version, made[1], self.revision)
        self.entries[key] = entry
        self.changes.append(Change(self.revision, key, entry))
        return self.index

    def put_if(self, key: bytes, value: str | bytes, mod_index: int) -> int:
        self._expect(key, mod_index)
        return self.put(key, value)

    def delete(self, key: bytes) -> None:
        if self.entries.pop(key, None):
            self.revision += 1
            self.changes.append(Change(self.revision, key, None))

    def delete_if(self, key: bytes, mod_index: int) -> None:
        self._expect(key, mod_index)
        self.delete(key)

    def _expect(self, key: bytes, mod_index: int) -> None:
        entry = self.entries.get(key)
        if (entry.mod_index if entry else 0) != mod_index:
            raise PreconditionFailed(entry.mod_index if entry else None)

    def entry(self, key: bytes, *, revision: int | None = None) -> Entry | None:
        """Read a key, optionally at an earlier revision."""
        self.asked += 1
        if revision is None:
            return self.entries.get(key)
        self._expect_known(revision)
        until_then = (each for each in reversed(self.changes) if each.revision <= revision)
        return next((each.entry for each in until_then if each.key == key), None)

    def look(self, key: bytes) -> Look:
        """Read a key and its expiry."""
        return Look(self.entry(key), self.endings.get(key))

    def locks(self, prefix: bytes) -> LockPage | None:
        """Return the first three lock entries."""
        self.asked += 1
        if self.places is None:
            return None
        found = [place for place in self.places if place.lock.startswith(prefix)]
        return LockPage(tuple(found[:3]), len(found) > 3)

    def stage(self, key: bytes, revision: int) -> Stage:
        """Return a key's version at a revision, which may be a deletion."""
        entry = self.entry(key, revision=revision)
        deletions = (each.revision for each in self.changes if each.key == key and not each.entry)
        last = max((each for each in deletions if each <= revision), default=0)
        return stage_of(entry) if entry else Stage(last)

    def _expect_known(self, revision: int) -> None:
        if revision < self.oldest_revision:
            raise Compacted("forgotten", self.oldest_revision)

    def keys(
        self,
        prefix: bytes | str = b"",
        *,
        after: bytes | None = None,
        limit: int = 1000,
        delimiter: bytes = b"",
    ) -> KeyPage:
        """List keys as a node does."""
        self.asked += 1
        start = prefix.encode() if isinstance(prefix, str) else prefix
        found: dict[bytes, ListedKey] = {}
        for key, entry in sorted(self.entries.items()):
            if not key.startswith(start):
                continue
            end = key.find(delimiter, len(start)) if delimiter else -1
            if end >= 0:
                name = key[: end + len(delimiter)]
                found[name] = ListedKey(name, is_prefix=True)
            else:
                size = len(entry.value)
                left = self.endings[key].seconds_left if key in self.endings else None
                found[key] = ListedKey(
                    key, False, entry.mod_index, entry.version, size, seconds_left=left
                )
        rest = [listed for name, listed in found.items() if after is None or name > after]
        following = rest[limit - 1].key if len(rest) > limit else None
        return KeyPage(tuple(rest[:limit]), following, self.revision)

    def join(self, member_id: str, address: str, **_: object) -> None:
        """Record the call."""
        self.done.append(f"join {member_id} {address}")

    def remove(self, member_id: str, **_: object) -> None:
        """Record the call."""
        self.done.append(f"remove {member_id}")

    def transfer_leadership(self, member_id: str, **_: object) -> dict[str, Any]:
        """Record the call."""
        self.done.append(f"transfer {member_id}")
        return {"leader_id": member_id or "node3", "term": 8}


class AtOnce:
    """Finishes each job before ``run`` returns."""

    def __init__(self, store: Store) -> None:
        self.store = store

    def run(
        self,
        purpose: str,  # noqa: ARG002 - nothing is queued
        job: Callable[[Any], Any],
        then: Callable[[Any], None],
        *,
        latest: bool = False,  # noqa: ARG002 - nothing is queued
    ) -> None:
        try:
            result = job(self.store)
        except Exception as error:  # noqa: BLE001 - passed to the callback, as from a thread
            result = error
        then(result)
