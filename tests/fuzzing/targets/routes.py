"""The contents of well-formed HTTP requests: route, parameters, headers and body.

The ``requests`` target covers the framing. Here the content length is always correct and there is
no socket, so far more bulk lines, transactions and etcd requests get parsed.

An input is a byte that selects the user, then a method, a target, headers, a blank line and a body.
"""

from __future__ import annotations

import io
import json
import re
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager
from itertools import islice
from pathlib import Path
from typing import Any
from unittest import mock
from urllib.parse import unquote_to_bytes

from anchor.api import etcd_gateway
from anchor.api.admin import events
from anchor.api.app import create_app
from anchor.api.kv import queries
from anchor.api.limits import Limits
from anchor.reports import load_test as bench
from anchor.security.access_policy import NO_CALLER, current_caller
from tests.fuzzing.support.http_responses import Response
from tests.fuzzing.target import Target, require
from tests.fuzzing.targets.calls import TracebackCollector, collecting_tracebacks
from tests.support.api.secured_app import TABLE, SecuredApp
from tests.support.api.stores import running_store
from tests.support.api.users import as_plain_node

CALLERS = ["", "admin", "writer", "nobody"]
MAX_CHUNKS = 1000
INPUTS_PER_APP = 300  # the application is recreated after this many inputs
_HEAD = re.compile(
    rb"([A-Z]{1,20}) (/[!-~]*)\n((?:[A-Za-z0-9-]+:[\t -~\x80-\xff]*\n)*)\n(.*)", re.DOTALL
)

LINES = (
    b'{"key": "a", "value": "1"}\n{"key": "YQ==", "key_encoding": "base64", "value": "\\u00fc"}\n'
    b'{"delete": "b"}\n\n{"key": "c", "value": "MQ==", "encoding": "base64", "ttl": "90s"}\n'
)
TRANSACTION = (
    b'{"if": [{"key": "a", "version": {">": 0}, "mod_revision": 7}, {"key": "b", "prefix": true, '
    b'"create_revision": {"!=": 5}}, {"key": "c", "value": {"<": "x"}, "encoding": "utf-8"}], '
    b'"then": [{"put": "a", "value": "1", "ttl": "9m"}, {"delete": "b", "prefix": true}, '
    b'{"get": "c"}], "else": [{"get": "YQ==", "key_encoding": "base64"}]}'
)
ETCD_TRANSACTION = (
    b'{"compare": [{"key": "YQ==", "target": "VERSION", "result": "GREATER", "version": "0"}], '
    b'"success": [{"requestPut": {"key": "YQ==", "value": "MQ==", "prev_kv": true}}, '
    b'{"request_range": {"key": "AA==", "range_end": "AA==", "limit": 2, '
    b'"sort_order": "DESCEND"}}], "failure": [{"request_delete_range": {"key": "YQ=="}}, '
    b'{"request_txn": {}}]}'
)
EXTRA_REQUESTS: list[tuple[str, str, str, str | bytes]] = [
    ("POST", "/kv", "Content-Type: application/x-ndjson", LINES),
    ("POST", "/txn", "Idempotency-Key: 1", TRANSACTION),
    ("POST", "/txn", f"X-Session: {'0' * 32}\nX-Sequence: 1", TRANSACTION),
    ("GET", "/kv?prefix=a&after=a%00&limit=3&revision=5", "Accept: application/x-ndjson", b""),
    ("GET", "/kv/a?wait=9s&since=3", 'If-None-Match: "4", W/"5"', b""),
    ("GET", "/events?since=1&wait=9&kind=leader", "", b""),
    ("GET", "/watch?prefix=a&since=2&previous=true", "Accept: text/event-stream", b""),
    ("POST", "/members", "", b'{"members": [{"id": "a", "addr": "h:1"}], "force": true}'),
    ("POST", "/sessions", "", b'{"ttl_seconds": 60, "name": "x"}'),
    ("POST", "/bench", "", b"{}"),
    ("POST", "/users/new", "", b'{"grant": {"read": ["a/"], "write": ["b"], "state": true}}'),
    ("POST", "/users/new/tokens", "", b'{"read": ["a/"], "administer": true}'),
    ("POST", "/v3/kv/txn", "", ETCD_TRANSACTION),
    ("POST", "/v3/kv/range", "", b'{"key": "YQ==", "range_end": "Yg==", "count_only": true}'),
    ("POST", "/v3/lease/grant", "", b'{"TTL": "60", "ID": 7}'),
    ("POST", "/v3/lease/keepalive", "", b'{"ID": "7"} {"ID": 8}'),
    ("POST", "/v3/watch", "", b'{"create_request": {"key": "YQ==", "start_revision": "2"}}'),
    ("POST", "/v3/kv/compaction", "", b'{"revision": 3, "physical": true}'),
    ("POST", "/v3/maintenance/status", "", b""),
    ("POST", "/v3/cluster/member/list", "", b"{}"),
    ("POST", "/v3/auth/authenticate", "", b'{"name": "writer", "password": "x"}'),
]  # fmt: skip


class AppClient:
    """Sends requests to a WSGI application that it recreates periodically."""

    def __init__(self, collector: TracebackCollector) -> None:
        self._collector = collector
        self._tried = 0
        self._node = ExitStack()

    def close(self) -> None:
        """Stop the application's node."""
        self._node.close()

    def fuzz(self, data: bytes) -> set[str]:
        """Send one request. Declared: the manual's and etcd's errors, except internal ones."""
        match = _HEAD.fullmatch(data[1:])
        if match is None:
            return set()
        method, target, fields, body = match.groups()
        caller = CALLERS[data[0] % len(CALLERS)]
        self._tried += 1
        if self._tried % INPUTS_PER_APP == 1:
            self.close()
            self._secured = SecuredApp(self._node.enter_context(running_store()))
            app = create_app(as_plain_node(self._secured.store), Limits(request_timeout=1.0))
            self._apps = {True: self._secured.client.app, False: app}
        before = self._secured.store.content()
        current_caller.set(NO_CALLER)
        status, headers, content = _call_app(
            self._apps[bool(caller)], _environ(method, target, fields, body, caller)
        )
        self._collector.check()
        if status == 400 and not target.startswith(b"/kv"):  # a bulk load may be partially applied
            unchanged = before == self._secured.store.content()
            require(unchanged, "a rejected request changed the state")
        route = target[: max(4, target.find(b"/", 1))].partition(b"?")[0]
        return {f"{method!r} {route!r}: {_label_of(target, Response(status, headers, content))}"}


def _environ(
    method: bytes, target: bytes, fields: bytes, body: bytes, caller: str
) -> dict[str, Any]:
    """Build the WSGI environment as Gunicorn does."""
    path, _, query = target.partition(b"?")
    environ: dict[str, Any] = {
        "REQUEST_METHOD": method.decode(),
        "RAW_URI": target.decode(),
        "PATH_INFO": unquote_to_bytes(path).decode("latin-1"),
        "QUERY_STRING": query.decode(),
        "SCRIPT_NAME": "",
        "SERVER_PROTOCOL": "HTTP/1.1",
        "SERVER_NAME": "h",
        "SERVER_PORT": "1",
        "wsgi.url_scheme": "http",
        "wsgi.input": io.BytesIO(body),
        "wsgi.errors": io.StringIO(),
        "CONTENT_LENGTH": str(len(body)),
    }
    for line in [b"Host: h", *fields.splitlines()]:
        name, _, value = line.decode("latin-1").partition(":")
        variable = name.upper().replace("-", "_")
        if variable != "CONTENT_LENGTH":
            variable = variable if variable == "CONTENT_TYPE" else f"HTTP_{variable}"
            environ[variable] = value.strip()
    if caller:
        environ["HTTP_AUTHORIZATION"] = f"Bearer {caller}"
    return environ


def _call_app(app: Any, environ: dict[str, Any]) -> tuple[int, dict[str, str], bytes]:
    begun: list[tuple[str, list[tuple[str, str]]]] = []
    chunks: Iterable[bytes] = app(
        environ, lambda status, headers, _=None: begun.append((status, headers))
    )
    try:
        content = b"".join(islice(chunks, MAX_CHUNKS))  # some responses are streams
    finally:
        if hasattr(chunks, "close"):
            chunks.close()
    status, headers = begun[0]
    return int(status.split()[0]), {name.lower(): value for name, value in headers}, content


def _label_of(target: bytes, response: Response) -> str:
    """Return an outcome label. Raise Finding for an undeclared response."""
    if (
        not target.startswith((b"/v2/", b"/v3/", b"/v3beta/"))
        or response.headers.get("content-type") == "application/problem+json"
    ):
        if response.headers.get("content-type") == "application/json":
            json.loads(response.body or b"0")
        return response.check()
    require(response.status != 500, "internal server error", response)
    documents = [json.loads(line) for line in response.body.splitlines()]
    require(all(type(each) is dict for each in documents), "not a JSON object", response)
    return f"{response.status} {documents[0].get('code') if documents else ''}"


@contextmanager
def open_target(_recorded: Path | None = None) -> Iterator[Target]:
    """Yield the target, with a seed for each route and with all waits shortened."""
    with (
        collecting_tracebacks() as collector,
        mock.patch.object(queries, "MAX_WAIT_SECONDS", 0.001),
        mock.patch.object(events, "MAX_WAIT_SECONDS", 0.001),
        mock.patch.object(events, "KEEP_ALIVE_SECONDS", 0.0001),
        mock.patch.object(etcd_gateway, "_FIRST_RESPONSE_SECONDS", 0.001),
        # A load test's threads are greenlets only in a node. Here it ends before any request.
        mock.patch.object(bench, "_spawn", lambda run: run()),
        mock.patch.object(bench.Benchmark, "_run_phase"),
        closing(AppClient(collector)) as client,
    ):
        yield Target(client.fuzz, _seeds(), head_bytes=1)


def _seeds() -> list[bytes]:
    table = [
        (method, target, "\n".join(f"{n.replace('_', '-')}: {v}" for n, v in fields.items()), body)
        for method, target, body, fields, _ in TABLE
    ]
    return [
        bytes((number,)) + _encode_input(method, target, fields, body)
        for method, target, fields, body in [*table, *EXTRA_REQUESTS]
        for number in (0, 1, 2)
    ]


def _encode_input(method: str, target: str, fields: str, body: str | bytes) -> bytes:
    lines = f"{fields}\n" if fields else ""
    content = body.encode() if isinstance(body, str) else body
    return f"{method} {target}\n{lines}\n".encode() + content
