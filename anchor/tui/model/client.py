"""The client calls that only the dashboard needs."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import quote_from_bytes, urlencode

from anchor.client import Client
from anchor.client.connections import Request
from anchor.client.core.responses import NONSENSE, json_object, not_anchor
from anchor.client.entries import entry_of
from anchor.tui.model.key_history import Stage, stage_of
from anchor.tui.model.locks import LockPage, locks_in
from anchor.tui.model.ttl import Ending, ending_in

if TYPE_CHECKING:
    from anchor.client import Entry
    from anchor.client.connections import Answer


class Look(NamedTuple):
    """A key's current entry (None if it does not exist) and its expiry, if any."""

    entry: Entry | None
    ending: Ending | None = None


class DashboardClient(Client):
    """A client that also reads expiry times, deletion revisions and locks.

    All calls may raise ClientError.
    """

    def look(self, key: bytes) -> Look:
        """Read a key and its expiry."""
        answer = self._read(key)
        if answer.status == 404:
            return Look(None)
        entry = entry_of(answer)
        try:
            return Look(entry, ending_in(json_object(answer)))
        except NONSENSE:
            raise not_anchor(answer) from None

    def stage(self, key: bytes, revision: int) -> Stage:
        """Read a key as of a revision; may raise Compacted."""
        answer = self._read(key, f"?revision={revision}")
        if answer.status == 404:
            deleted_revision = json_object(answer).get("deleted_revision")
            return Stage(deleted_revision if isinstance(deleted_revision, int) else 0)
        return stage_of(entry_of(answer))

    def locks(self, prefix: bytes = b"") -> LockPage | None:
        """Read the first page of locks with a prefix; None if the node has no ``/locks``."""
        request = Request("GET", f"/locks?{urlencode({'prefix': prefix})}")
        answer = self._call(request.having(**{"X-Consistency": "stale"}), None)
        if answer.status == 404:
            return None
        try:
            return locks_in(json_object(answer))
        except NONSENSE:
            raise not_anchor(answer) from None

    def _read(self, key: bytes, query: str = "") -> Answer:
        path = f"/kv/{quote_from_bytes(key, safe='/')}{query}"
        return self._call(Request("GET", path).having(Accept="application/json"), None)
