"""The client calls that only the dashboard needs."""

from __future__ import annotations

import contextlib
import json
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import quote_from_bytes, urlencode

from anchor.client import Client, Unreachable
from anchor.client.connections import Request
from anchor.client.core.responses import PARSE_ERRORS, json_object, not_anchor
from anchor.client.entries import entry_of
from anchor.client.sync_io import run_sync
from anchor.tui.model.key_history import KeyVersion, version_of
from anchor.tui.model.locks import LockPage, parse_locks
from anchor.tui.model.ttl import KeyExpiry, parse_expiry

if TYPE_CHECKING:
    from collections.abc import Generator

    from anchor.client import Entry
    from anchor.client.connections import Response

_BENCH_SILENCE_SECONDS = 15.0
_MAX_LINE_BYTES = 1 << 20


class KeyState(NamedTuple):
    """A key's current entry (None if it does not exist) and its expiry, if any."""

    entry: Entry | None
    expiry: KeyExpiry | None = None


class DashboardClient(Client):
    """A client that also reads expiry times, deletion revisions and locks, and runs load tests.

    All calls may raise ClientError.
    """

    def read_key(self, key: bytes) -> KeyState:
        """Read a key and its expiry."""
        response = self._read(key)
        if response.status == 404:
            return KeyState(None)
        entry = entry_of(response)
        try:
            return KeyState(entry, parse_expiry(json_object(response)))
        except PARSE_ERRORS:
            raise not_anchor(response) from None

    def read_version(self, key: bytes, revision: int) -> KeyVersion:
        """Read a key as of a revision; may raise Compacted."""
        response = self._read(key, f"?revision={revision}")
        if response.status == 404:
            deleted_revision = json_object(response).get("deleted_revision")
            return KeyVersion(deleted_revision if isinstance(deleted_revision, int) else 0)
        return version_of(entry_of(response))

    def locks(self, prefix: bytes = b"") -> LockPage | None:
        """Read the first page of locks with a prefix; None if the node has no ``/locks``."""
        request = Request("GET", f"/locks?{urlencode({'prefix': prefix})}")
        response = self._call(request.with_headers(**{"X-Consistency": "stale"}), None)
        if response.status == 404:
            return None
        try:
            return parse_locks(json_object(response))
        except PARSE_ERRORS:
            raise not_anchor(response) from None

    def bench(self, fields: dict[str, Any]) -> Generator[dict[str, Any], None, None]:
        """Yield the lines of ``POST /bench``. Close the generator at the result, or to stop."""
        headers = {"Accept": "application/x-ndjson", "Content-Type": "application/json"}
        request = Request("POST", "/bench", json.dumps(fields).encode(), headers, is_streaming=True)
        response = self._call(request, _BENCH_SILENCE_SECONDS)
        if response.stream is None:
            raise not_anchor(response)
        with contextlib.closing(response.stream) as stream:
            rest = b""
            while len(rest) <= _MAX_LINE_BYTES and (
                chunk := run_sync(stream.read_chunk(_BENCH_SILENCE_SECONDS))
            ):
                *lines, rest = (rest + chunk).split(b"\n")
                yield from map(json.loads, lines)
        raise Unreachable(f"{stream.endpoint} ended the load test without a result")

    def _read(self, key: bytes, query: str = "") -> Response:
        path = f"/kv/{quote_from_bytes(key, safe='/')}{query}"
        return self._call(Request("GET", path).with_headers(Accept="application/json"), None)
