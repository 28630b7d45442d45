"""The client calls that only the dashboard needs."""

from __future__ import annotations

import contextlib
import json
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import urlencode

from anchor.client import Client, Unreachable
from anchor.client.connections import Request
from anchor.client.core.responses import PARSE_ERRORS, json_object, not_anchor
from anchor.client.entries import bytes_of, entry_of, path_of, seconds_left_in
from anchor.client.sync_io import run_sync
from anchor.system.units import format_short_duration
from anchor.tui.model.key_history import KeyVersion, version_of

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator, Mapping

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
        response = self._read(key, f"revision={revision}")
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
        path = path_of(key, query)
        return self._call(Request("GET", path).with_headers(Accept="application/json"), None)


# --------------------------------------------------------------------- ttl
# A key's expiry, counted down locally from the last response.
#
# A client can renew the key's session without any visible change, so the expiry is read again after
# half of the remaining time.

MIN_RECHECK_SECONDS = 1.0


class KeyExpiry(NamedTuple):
    """The cause of a key's expiry, as text, and the seconds left unless it is renewed."""

    cause: str
    seconds_left: float

    def after(self, seconds: float) -> KeyExpiry:
        """Return the expiry as it will be after this many seconds."""
        return self._replace(seconds_left=self.seconds_left - seconds)

    def __str__(self) -> str:
        return f"expires in {format_short_duration(self.seconds_left)}  {self.cause}"


def parse_expiry(document: Mapping[str, Any]) -> KeyExpiry | None:
    """Parse a key's expiry, or None if it has none. Raises KeyError, TypeError or ValueError."""
    if "ends" not in document:
        return None
    ends = document["ends"]
    cause = (
        f"session {ends['session']}"
        if "session" in ends
        else f"ttl {format_short_duration(ends['ttl_seconds'])}"
    )
    return KeyExpiry(cause, float(ends["seconds_left"]))


def recheck_delay(seconds_left: float) -> float:
    """Return the seconds until the expiry should be read again."""
    return max(MIN_RECHECK_SECONDS, seconds_left / 2)


# --------------------------------------------------------------------- locks
# Parses the response of ``/locks``.


class LockEntry(NamedTuple):
    """A holder of a lock, or one of its waiters.

    ``label`` is the value that the client stored, or None if it is long. ``token`` is the fencing
    token. ``seconds_left`` is the time until its session expires unless it is renewed.
    """

    lock: bytes
    holds: bool
    label: bytes | None
    token: int
    seconds_left: float
    key: bytes


class LockPage(NamedTuple):
    """The queue entries of some locks, grouped by lock."""

    entries: tuple[LockEntry, ...]
    has_more: bool = False


def parse_locks(document: Mapping[str, Any]) -> LockPage:
    """Parse a response; raises KeyError, TypeError or ValueError."""
    entries = (entry for lock in document["locks"] for entry in _queue_of(lock))
    return LockPage(tuple(entries), document["next"] is not None)


def _queue_of(lock: Mapping[str, Any]) -> Iterator[LockEntry]:
    name = bytes_of(lock["name"], lock["name_encoding"])
    holders = lock.get("holders") or [lock["holder"]]  # earlier releases list only one
    for position, entry in enumerate((*holders, *lock["waiting"])):
        value = entry["value"]
        yield LockEntry(
            lock=name,
            holds=position < len(holders),
            label=None if value is None else bytes_of(value, entry["encoding"]),
            token=int(entry["token"]),
            seconds_left=seconds_left_in(entry) or 0.0,
            key=bytes_of(entry["key"], entry["key_encoding"]),
        )
