"""Stores a sample of every kind of client data, and reads all of it back for comparison."""

from __future__ import annotations

import json
from base64 import b64decode
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import quote_from_bytes

from tests.cluster.processes import eventually

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from tests.cluster.processes import Cluster, NodeProcess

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


class Again(NamedTuple):
    """The response to a retried write."""

    write: Write
    status: int
    code: str  # error code, or "" on success
    etag: str | None
    replayed: str | None


def store_some_of_everything(cluster: Cluster) -> list[Write]:
    """Write through all nodes and return the retryable writes.

    Afterwards each node has a snapshot and log entries beyond it.
    """
    first, second, third = cluster.nodes
    _store_keys(first)
    again = [*_writes_in_sessions(second), *_writes_by_key()]
    for write in again:
        _done(third, *write)
    ended = next(write.headers["X-Session"] for write in again if "X-Session" in write.headers)
    _done(first, "DELETE", f"/sessions/{ended}")

    def have_snapshots_and_a_log() -> bool:
        _done(first, "PUT", "/kv/beyond", {}, b"x")
        statuses = [node.status() for node in cluster.nodes]
        return all(s and 0 < s["snapshot_index"] < s["last_log_index"] for s in statuses)

    eventually("every node has a snapshot and later entries", have_snapshots_and_a_log)
    cluster.wait_until_caught_up()
    return again


def _store_keys(node: NodeProcess) -> None:
    """Store text and binary keys; overwrite, delete and recreate some of them."""
    for number in range(100):
        _done(node, "PUT", f"/kv/plain/{number % 60}", {}, b"%d" % number)
    for number in range(0, 60, 3):
        _done(node, "DELETE", f"/kv/plain/{number}")
    for number in range(0, 60, 6):
        _done(node, "PUT", f"/kv/plain/{number}", {}, b"anew")
    for number, key in enumerate(BINARY_KEYS):
        _done(node, "PUT", path_of(key), {}, VALUES[number % len(VALUES)])
    lines = b"".join(b'{"key":"many/%03d","value":"%d"}\n' % (n, n) for n in range(150))
    _done(node, "POST", "/kv", {"Content-Type": "application/x-ndjson"}, lines)


def _writes_in_sessions(node: NodeProcess) -> Iterator[Write]:
    """Yield writes of three sessions.

    The caller closes the first session. The last one acknowledges its responses.
    """
    for name, count in (("ended", 2), ("long", SESSION_WRITES), ("acked", 5)):
        answer = json.loads(_done(node, "POST", "/sessions", {}, b'{"ttl_seconds": 86400}'))
        for sequence in range(1, count + 1):
            headers = {"X-Session": answer["session"], "X-Sequence": str(sequence)}
            if name == "acked":
                headers["X-Acked"] = str(sequence // 2)
            if sequence % 5 == 2:
                headers["If-None-Match"] = "*"  # usually fails
            method = "DELETE" if sequence % 7 == 0 else "PUT"
            yield Write(method, f"/kv/{name}/{sequence % 3}", headers, b"%d" % sequence)


def _writes_by_key() -> Iterator[Write]:
    for number in range(10):
        headers = {"Idempotency-Key": f"key-{number}"}
        if number % 3 == 2:
            headers["If-Match"] = '"1"'
        yield Write("PUT", f"/kv/by-key/{number % 4}", headers, b"%d" % number)


def path_of(key: bytes) -> str:
    """Return the URL path of a key."""
    return f"/kv/{quote_from_bytes(key, safe='/')}"


def _done(
    node: NodeProcess,
    method: str,
    path: str,
    headers: Mapping[str, str] | None = None,
    body: bytes | None = None,
) -> bytes:
    """Send a request that must succeed or fail its precondition, and return the response body."""
    status, _, answer = node.request(method, path, body, dict(headers or {}))
    assert status in {200, 201, 412}, (method, path, answer)
    return answer


# --------------------------------------------------------------------- reading back


class Belongings(NamedTuple):
    """Everything that clients can read from a node. Equal data gives equal instances."""

    listed: list[dict[str, Any]]
    read: list[dict[str, Any]]
    exported: bytes
    again: list[Again]
    sessions: int


def all_that_is_there(node: NodeProcess, again: list[Write]) -> Belongings:
    """Read all data. Retrying the writes changes nothing, because they were already applied."""
    listed = list(_listed(node))
    return Belongings(
        [_as_released(entry) for entry in listed],
        [_as_released(_read(node, entry)) for entry in listed],
        _done(node, "GET", "/kv", STALE | {"Accept": "application/x-ndjson"}),
        [_send_again(node, write) for write in again],
        (node.status() or {})["sessions"],
    )


def _as_released(entry: Mapping[str, Any]) -> dict[str, Any]:
    """Drop the revision fields, which the oldest release does not return."""
    return {name: value for name, value in entry.items() if not name.endswith("_revision")}


def _listed(node: NodeProcess) -> Iterator[dict[str, Any]]:
    """List all keys, page by page."""
    after = ""
    while True:
        page = json.loads(_done(node, "GET", f"/kv?limit=100{after}", STALE))
        yield from page["entries"]
        if page["next"] is None:
            return
        after = f"&after={quote_from_bytes(_bytes(page['next'], page['next_encoding']), safe='')}"


def _read(node: NodeProcess, entry: Mapping[str, Any]) -> dict[str, Any]:
    """Return the key's value and metadata."""
    path = path_of(_bytes(entry["key"], entry["key_encoding"]))
    found: dict[str, Any] = json.loads(
        _done(node, "GET", path, STALE | {"Accept": "application/json"})
    )
    return found


def _bytes(text: str, encoding: str) -> bytes:
    return text.encode() if encoding == "utf-8" else b64decode(text)


def _send_again(node: NodeProcess, write: Write) -> Again:
    method, path, headers, body = write
    status, found, answer = node.request(method, path, body, dict(headers))
    code = json.loads(answer)["code"] if status >= 400 else ""
    return Again(write, status, code, found.get("ETag"), found.get("X-Replayed"))
