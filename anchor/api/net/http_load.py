"""Counts the requests of the native HTTP API for ``GET /top``, on the fast path and in Falcon."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING
from urllib.parse import unquote_to_bytes

from anchor.api.http.target import KEY_PREFIX, KEY_ROUTE, origin_form
from anchor.api.http.wsgi import BODY_BYTES
from anchor.api.net.streaming import StreamHandoff
from anchor.fsm import Write, decode_command
from anchor.node.recorders.load_meter import (
    HTTP,
    Access,
    current_client,
    once_per_key,
    transaction_accesses,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    import falcon

    from anchor.api.http.fast_parser import RequestHead
    from anchor.api.http.responses import Response
    from anchor.fsm import Transaction
    from anchor.node.recorders.load_meter import Client, LoadMeter

TRANSACTION = "anchor.transaction"
"""Environ key for the parsed body of ``POST /txn``."""

_READS = frozenset(("GET", "HEAD"))
_QUERY_ROUTES = frozenset(("/kv", "/watch", "/history", "/diff", "/locks", "/du"))
# These count for their client, and a transaction for its keys. Monitoring does not count.
_OTHER_ROUTES = frozenset(
    ("/txn", "/sessions", "/sessions/{session}", "/sessions/{session}/keepalive")
)
_ROUTES = _QUERY_ROUTES | _OTHER_ROUTES | {KEY_ROUTE}
_MALFORMED_OR_ANONYMOUS = 400, 401  # Such a request counts for its client only.


class HttpLoad:
    """Records HTTP requests. It is also the Falcon middleware that records Falcon's requests."""

    def __init__(self, meter: LoadMeter) -> None:
        self.meter = meter

    def record(self, host: str, head: RequestHead, response: Response) -> None:
        """Record a request for one key whose head and bodies have used up the meter's distance."""
        weight = self.meter.weight(head[3] + head[4] + len(response.body))
        method, target, _, body_bytes = head[:4]
        status, is_write = response.status, method not in {b"GET", b"HEAD"}
        key = None if status in _MALFORMED_OR_ANONYMOUS else _key_in(target)
        size_bytes = len(response.body) if method == b"GET" and status == 200 else body_bytes
        access = Access(key, False, is_write, size_bytes)
        self.meter.record(weight, current_client(HTTP, host), access)

    def process_response(
        self, req: falcon.Request, resp: falcon.Response, _resource: object, _succeeded: object
    ) -> None:
        """Record a request now, or once its streamed response has been sent."""
        route, status = req.uri_template, resp.status_code
        if route not in _ROUTES or (route == "/kv" and req.method == "POST" and status == 200):
            return  # An import records its own lines.
        key, is_prefix = (None, False) if status in _MALFORMED_OR_ANONYMOUS else _subject(req)
        access = Access(key, is_prefix, req.method not in _READS, req.env.get(BODY_BYTES, 0))
        record = partial(self._record, current_client(HTTP), access, req.env.get(TRANSACTION))
        if status != 200 or req.method == "HEAD" or isinstance(resp.stream, StreamHandoff):
            record(0)
        elif resp.stream is None:
            record(len(resp.data or b""))
        else:
            resp.stream = MeasuredStream(resp.stream, record)  # type: ignore[arg-type]

    def _record(
        self, client: Client, access: Access, transaction: Transaction | None, response_bytes: int
    ) -> None:
        weight = self.meter.sample(access.size_bytes + response_bytes)
        if not weight:
            return
        if transaction is not None:
            accesses = once_per_key(transaction_accesses(transaction), response_bytes)
            self.meter.record_many(weight, client, accesses, lambda each: each)
        elif access.is_write:
            self.meter.record(weight, client, access)
        else:
            self.meter.record(weight, client, access._replace(size_bytes=response_bytes))


def record_import(meter: LoadMeter, commands: list[bytes], size_bytes: int) -> None:
    """Record a batch of the current client's import as one write per line."""
    if weight := meter.sample(size_bytes):
        meter.record_many(weight, current_client(HTTP), commands, _access_of_command)


def _access_of_command(command: bytes) -> Access:
    write = decode_command(command)
    assert isinstance(write, Write)  # noqa: S101 - an import has no other commands
    return Access(write.key, False, True, len(write.value or b""))


def _key_in(target: bytes) -> bytes | None:
    return unquote_to_bytes(target[len(KEY_PREFIX) :].partition(b"?")[0]) or None


def _subject(req: falcon.Request) -> tuple[bytes | None, bool]:
    """Return the key or the prefix that a request names, and whether it is a prefix."""
    if req.uri_template == KEY_ROUTE:
        return _key_in(origin_form(req.env["RAW_URI"].encode("latin-1"))), False
    if req.uri_template not in _QUERY_ROUTES or req.method == "POST":
        return None, False
    for field in req.env["QUERY_STRING"].encode("latin-1").split(b"&"):
        name, _, value = field.partition(b"=")
        if name in {b"key", b"prefix"}:
            return unquote_to_bytes(value.replace(b"+", b" ")), name == b"prefix"
    return b"", True


class MeasuredStream:
    """A response stream that reports how many bytes it has produced when it is closed."""

    def __init__(self, chunks: Iterable[bytes], on_close: Callable[[int], None]) -> None:
        self._chunks = chunks
        self._on_close: Callable[[int], None] | None = on_close
        self._size_bytes = 0

    def __iter__(self) -> Iterator[bytes]:
        return map(self._measure, self._chunks)  # A generator would keep the last chunk alive.

    def _measure(self, chunk: bytes) -> bytes:
        self._size_bytes += len(chunk)
        return chunk

    def close(self) -> None:
        """Close the underlying stream. This is idempotent."""
        on_close, self._on_close = self._on_close, None
        if (close := getattr(self._chunks, "close", None)) is not None:
            close()
        if on_close is not None:
            on_close(self._size_bytes)
