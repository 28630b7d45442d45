"""Reports slow HTTP requests: see :mod:`anchor.node.recorders.slow_requests`.

Only the routes that are expected to respond promptly are timed. An operation is named after its
route, never after its target, which may contain a session id.
"""

from __future__ import annotations

import re
from time import monotonic
from typing import TYPE_CHECKING
from urllib.parse import unquote_to_bytes

from anchor.api.http.target import KEY_PREFIX, KEY_ROUTE, origin_form

if TYPE_CHECKING:
    from anchor.system.request_trace import Recorder, Trace

DISCONNECTED = -1
"""The status of a request whose response could not be sent in full."""

_LINE = re.compile(rb"(GET|HEAD|PUT|POST|DELETE) (\S+) ")
_ROUTES = {
    re.compile(re.sub(r"\{\w+\}", "[^/]+", route).encode()): route
    for route in (
        "/kv",
        "/txn",
        "/locks",
        "/history",
        "/diff",
        "/revision",
        "/compact",
        "/sessions",
        "/sessions/{session}",
        "/sessions/{session}/keepalive",
    )
}
_GATEWAY = re.compile(rb"/v3(?:beta)?/(.+)")


def report_if_slow(recorder: Recorder, host: str, trace: Trace, line: bytes, status: int) -> None:
    """Report a request that has just ended. ``line`` starts with its method and target."""
    seconds = monotonic() - trace.started_at
    if seconds >= recorder.threshold_seconds:
        described = _describe(trace, line)
        if described is not None and recorder.admits(seconds):
            _record(recorder, host, trace, described, status)


def record(recorder: Recorder, host: str, trace: Trace, line: bytes, status: int) -> None:
    """Like ``report_if_slow``, for a request that the recorder has admitted."""
    if (described := _describe(trace, line)) is not None:
        _record(recorder, host, trace, described, status)


def _record(
    recorder: Recorder, host: str, trace: Trace, described: tuple[str, str], status: int
) -> None:
    # A missing key or a condition that does not hold is an ordinary outcome.
    failed = status == DISCONNECTED or (status >= 400 and status not in {404, 412})
    text = "disconnected" if status == DISCONNECTED else str(status)
    recorder.record(trace, *described, text, failed=failed, client=host)


def _describe(trace: Trace, line: bytes) -> tuple[str, str] | None:
    """Return the API and the operation, and put the keys into the trace. None: it is not timed."""
    if (parts := _LINE.match(line)) is None:
        return None
    method = parts[1]
    path, _, query = origin_form(parts[2]).partition(b"?")
    if gateway := _GATEWAY.fullmatch(path):
        return _describe_gateway_call(gateway[1].decode("latin-1"))
    parameters = dict(field.partition(b"=")[::2] for field in query.split(b"&"))
    if path.startswith(KEY_PREFIX):
        trace.key = unquote_to_bytes(path[len(KEY_PREFIX) :])
        return None if b"wait" in parameters else ("http", f"{method.decode()} {KEY_ROUTE}")
    route = next((name for pattern, name in _ROUTES.items() if pattern.fullmatch(path)), None)
    if route is None:
        return None
    if prefix := parameters.get(b"prefix"):
        from anchor.fsm import prefix_end  # noqa: PLC0415 - keeps the parent process small

        trace.key = unquote_to_bytes(prefix.replace(b"+", b" "))
        trace.range_end = prefix_end(trace.key)
    elif key := parameters.get(b"key"):
        trace.key = unquote_to_bytes(key.replace(b"+", b" "))
    return "http", f"{method.decode()} {route}"


def _describe_gateway_call(path: str) -> tuple[str, str] | None:
    from anchor.etcd.gateway import PATHS  # noqa: PLC0415 - as above
    from anchor.etcd.methods import TIMED_METHODS  # noqa: PLC0415 - as above

    operation = TIMED_METHODS.get(PATHS[path].name) if path in PATHS else None
    return None if operation is None else ("etcd-json", operation)
