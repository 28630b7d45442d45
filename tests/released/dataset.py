"""Stores a sample of every kind of client data, and reads all of it back for comparison.

This module has what every release stores: keys, sessions and idempotency keys. ``features.py`` adds
users, tokens, issuers, leases, large values, and the records of rollouts and schedules.
"""

from __future__ import annotations

import json
from base64 import b64decode
from contextlib import closing, contextmanager
from itertools import zip_longest
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import quote_from_bytes

from tests.released.features import Check, Site, store_features
from tests.support.cluster.processes import RESPONSE_SECONDS, Cluster
from tests.support.cluster.secure import make_secure
from tests.support.released.running import require_sources
from tests.support.released.versions import since
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from pathlib import Path

    from tests.support.cluster.processes import NodeProcess
    from tests.support.released.versions import Released

STALE = {"X-Consistency": "stale"}  # read this node's own state
BINARY_KEYS = (b"\x00", bytes(range(256)), b"\xff" * 4096, b"a/../b?c#d%", "schlüssel".encode())
VALUES = (b"", b"text", bytes(range(256)), b"large" * 20_000)
SESSION_WRITES = 40  # a session caches its last 32 responses


class Write(NamedTuple):
    """A write request that is safe to retry."""

    method: str
    path: str
    headers: Mapping[str, str]
    body: bytes | None


class RetryResponse(NamedTuple):
    """The response to a retried write."""

    write: Write
    status: int
    code: str  # error code, or "" on success
    etag: str | None
    replayed: str | None


class _Connection:
    """A persistent connection, because a TLS handshake costs more than a request."""

    def __init__(self, node: NodeProcess) -> None:
        self._connection = node.connection(RESPONSE_SECONDS)
        self._token = {"Authorization": f"Bearer {node.token}"} if node.token else {}

    def request(
        self, method: str, path: str, body: bytes | None, headers: Mapping[str, str]
    ) -> tuple[int, dict[str, str], bytes]:
        self._connection.request(method, path, body, {**self._token, **headers})
        response = self._connection.getresponse()
        return response.status, dict(response.getheaders()), response.read()

    def close(self) -> None:
        self._connection.close()


class Sample(NamedTuple):
    """What a release has stored, as that release itself reads it."""

    retries: list[Write]
    dataset: Dataset
    checks: list[Check]

    def check(self, node: NodeProcess, *, has_history: bool = True) -> None:
        """Check that a node of this version has the same data, and can use it. This changes it."""
        found = read_dataset(node, self.retries)
        for name, new, old in zip(Dataset._fields, found, self.dataset, strict=True):
            assert new == old, f"{name}: {_first_difference(old, new)}"
        for check in self.checks:
            check(site_of(node)._replace(has_history=has_history))


def _first_difference(old: Any, new: Any) -> str:
    pairs = zip_longest(old, new) if isinstance(old, list) else [(old, new)]
    return next(f"{a!r:.500} became {b!r:.500}" for a, b in pairs if a != b)


@contextmanager
def released_cluster(directory: Path, released: Released) -> Iterator[Cluster]:
    """Run three nodes of a release, with TLS if it has that."""
    flags = "--snapshot-entries", "50"
    with Cluster(directory, 3, *flags, sources=require_sources(released)) as cluster:
        if released in since("0.1.0-protocol4"):
            certificates = create_pki(directory / "secure", *(n.node_id for n in cluster.nodes))
            for node in cluster.nodes:
                make_secure(node, certificates)
        cluster.start()
        yield cluster


def site_of(node: NodeProcess) -> Site:
    """Return the site of a node in the directory of a ``released_cluster``."""
    return Site(node, node.directory.with_name("secure"))


def store_sample_data(cluster: Cluster, released: Released) -> Sample:
    """Write through all nodes of a ``released_cluster``.

    Afterwards each node has a snapshot and log entries beyond it.
    """
    first, second, third = cluster.nodes
    checks = store_features(site_of(first), released)
    with closing(_Connection(first)) as connection:
        _store_keys(connection)
    retries = [*_writes_in_sessions(second), *_idempotent_writes()]
    with closing(_Connection(third)) as connection:
        for write in retries:
            _request(connection, *write)
    closed_session = next(
        write.headers["X-Session"] for write in retries if "X-Session" in write.headers
    )
    _request(first, "DELETE", f"/sessions/{closed_session}")

    def has_snapshots_and_log() -> bool:
        _request(first, "PUT", "/kv/beyond", {}, b"x")
        statuses = [node.status() for node in cluster.nodes]
        return all(s and 0 < s["snapshot_index"] < s["last_log_index"] for s in statuses)

    eventually("every node has a snapshot and later entries", has_snapshots_and_log)
    cluster.wait_until_caught_up()
    return Sample(retries, read_dataset(second, retries), checks)


def _store_keys(node: _Connection) -> None:
    """Store text and binary keys; overwrite, delete and recreate some of them."""
    for number in range(100):
        _request(node, "PUT", f"/kv/plain/{number % 60}", {}, b"%d" % number)
    for number in range(0, 60, 3):
        _request(node, "DELETE", f"/kv/plain/{number}")
    for number in range(0, 60, 6):
        _request(node, "PUT", f"/kv/plain/{number}", {}, b"anew")
    for number, key in enumerate(BINARY_KEYS):
        _request(node, "PUT", path_of(key), {}, VALUES[number % len(VALUES)])
    lines = b"".join(b'{"key":"many/%03d","value":"%d"}\n' % (n, n) for n in range(150))
    _request(node, "POST", "/kv", {"Content-Type": "application/x-ndjson"}, lines)


def _writes_in_sessions(node: NodeProcess) -> Iterator[Write]:
    """Yield writes of three sessions.

    The caller closes the first session. The last one acknowledges its responses.
    """
    for name, count in (("ended", 2), ("long", SESSION_WRITES), ("acked", 5)):
        response_body = json.loads(
            _request(node, "POST", "/sessions", {}, b'{"ttl_seconds": 86400}')
        )
        for sequence in range(1, count + 1):
            headers = {"X-Session": response_body["session"], "X-Sequence": str(sequence)}
            if name == "acked":
                headers["X-Acked"] = str(sequence // 2)
            if sequence % 5 == 2:
                headers["If-None-Match"] = "*"  # usually fails
            method = "DELETE" if sequence % 7 == 0 else "PUT"
            yield Write(method, f"/kv/{name}/{sequence % 3}", headers, b"%d" % sequence)


def _idempotent_writes() -> Iterator[Write]:
    for number in range(10):
        headers = {"Idempotency-Key": f"key-{number}"}
        if number % 3 == 2:
            headers["If-Match"] = '"1"'
        yield Write("PUT", f"/kv/by-key/{number % 4}", headers, b"%d" % number)


def path_of(key: bytes) -> str:
    """Return the URL path of a key."""
    return f"/kv/{quote_from_bytes(key, safe='/')}"


def _request(
    node: NodeProcess | _Connection,
    method: str,
    path: str,
    headers: Mapping[str, str] | None = None,
    body: bytes | None = None,
) -> bytes:
    """Send a request that must succeed or fail its precondition, and return the response body."""
    status, _, response_body = node.request(method, path, body, dict(headers or {}))
    assert status in {200, 201, 412}, (method, path, response_body)
    return response_body


# --------------------------------------------------------------------- reading back


class Dataset(NamedTuple):
    """Everything that clients can read from a node. Equal data gives equal instances."""

    listed: list[dict[str, Any]]
    read: list[dict[str, Any]]
    exported: bytes
    retries: list[RetryResponse]
    sessions: int


def read_dataset(node: NodeProcess, retries: list[Write]) -> Dataset:
    """Read all data. Retrying the writes changes nothing, because they were already applied."""
    with closing(_Connection(node)) as connection:
        listed = list(_list_keys(connection))
        return Dataset(
            [_comparable(entry) for entry in listed],
            [_comparable(_read(connection, entry)) for entry in listed],
            _request(connection, "GET", "/kv", STALE | {"Accept": "application/x-ndjson"}),
            [_retry(connection, write) for write in retries],
            (node.status() or {})["sessions"],
        )


def _comparable(entry: Mapping[str, Any]) -> dict[str, Any]:
    """Drop the revision fields, which the oldest release lacks, and a lease's remaining time."""
    fields = {name: value for name, value in entry.items() if not name.endswith("_revision")}
    if "ends" in fields:
        fields["ends"] = {**fields["ends"], "seconds_left": None}
    return fields


def _list_keys(node: _Connection) -> Iterator[dict[str, Any]]:
    """List all keys, page by page."""
    after = ""
    while True:
        page = json.loads(_request(node, "GET", f"/kv?limit=100{after}", STALE))
        yield from page["entries"]
        if page["next"] is None:
            return
        after = f"&after={quote_from_bytes(_bytes(page['next'], page['next_encoding']), safe='')}"


def _read(node: _Connection, entry: Mapping[str, Any]) -> dict[str, Any]:
    """Return the key's value and metadata."""
    path = path_of(_bytes(entry["key"], entry["key_encoding"]))
    found: dict[str, Any] = json.loads(
        _request(node, "GET", path, STALE | {"Accept": "application/json"})
    )
    return found


def _bytes(text: str, encoding: str) -> bytes:
    return text.encode() if encoding == "utf-8" else b64decode(text)


def _retry(node: _Connection, write: Write) -> RetryResponse:
    method, path, headers, body = write
    status, found, response_body = node.request(method, path, body, dict(headers))
    code = json.loads(response_body)["code"] if status >= 400 else ""
    return RetryResponse(write, status, code, found.get("ETag"), found.get("X-Replayed"))
