"""``POST /bench``: plans a load test, and runs it on this node with the caller's permissions.

The requests enter where those of HTTP clients do, after the parser, so each one is authorized.
"""

from __future__ import annotations

import base64
import json
import math
from contextlib import closing
from typing import TYPE_CHECKING, Any

from anchor.api.http.body import parse_object
from anchor.api.http.responses import Problem, bad_request, json_response, send, value_too_large
from anchor.api.http.wsgi import read_json_body, reject_query
from anchor.api.net.peer_state import has_hung_up
from anchor.conventions.json_fields import bytes_field
from anchor.node.consistency import Consistency
from anchor.reports import load_test as plans
from anchor.security.permissions import prefix_range

if TYPE_CHECKING:
    from collections.abc import Iterator

    import falcon

    from anchor.api.limits import Limits
    from anchor.api.store import ApiStore
    from anchor.reports.load_test import Benchmark

NDJSON = "application/x-ndjson"
ROOM_TIMEOUT_SECONDS = 1.0

_NEEDS_PREFIX = "; give the load test a prefix that no application reads (bench --prefix)"
_RANGES = {
    "clients": (1, plans.MAX_CLIENTS),
    "value_bytes": (0, plans.MAX_VALUE_BYTES),
    "duration_seconds": (plans.MIN_DURATION_SECONDS, plans.MAX_DURATION_SECONDS),
    "max_bytes": (1, plans.HIGHEST_MAX_BYTES),
}
_FIELDS = {
    **dict.fromkeys(("prefix", "prefix_encoding", "consistency"), str),
    **dict.fromkeys(_RANGES, float),
    "dry_run": bool,
}


class BenchHandler:
    """The route ``/bench``. A node runs one test at a time."""

    def __init__(self, store: ApiStore, limits: Limits) -> None:
        self._store = store
        self._limits = limits
        self._is_starting = False
        self._latest: Benchmark | None = None

    def run(self, req: falcon.Request, resp: falcon.Response) -> None:
        """Return the plan, or run it and return the result, optionally after lines of progress."""
        reject_query(req)
        body = read_json_body(req, self._limits.max_json_bytes)
        fields: dict[str, Any] = parse_object(body, _FIELDS) if body else {}
        plan = self._plan(fields)
        head = {"plan": {**bytes_field("prefix", "prefix_encoding", plan.prefix), **plan.fields()}}
        if fields.get("dry_run"):
            send(json_response(head), resp)
            return
        run = _Run(self._start(plan), head, req.env.get("gunicorn.socket"))
        if NDJSON in (req.get_header("Accept") or ""):
            resp.content_type = NDJSON
            resp.set_header("Cache-Control", "no-store")
            resp.stream = run
            return
        with closing(run):
            *_, result = run.documents()
        send(json_response(result), resp)

    def _plan(self, fields: dict[str, Any]) -> plans.Plan:
        """Return a plan that the caller may run and the cluster has room for."""
        parameters = _parse_parameters(fields)
        prefix, may_read = self._authorize(_parse_prefix(fields))
        plan = plans.Plan(prefix, may_read=may_read, **parameters)
        if len(plan.key(0)) > self._limits.max_key_bytes:
            limit = self._limits.max_key_bytes
            raise bad_request(f"the prefix is too long: the test's keys would exceed {limit} bytes")
        if plan.value_bytes > self._limits.max_value_bytes:
            raise value_too_large(self._limits.max_value_bytes)
        if error := plan.error():
            raise bad_request(error)
        reports = self._store.admin.inspection.collect("bench", None, ROOM_TIMEOUT_SECONDS)
        rooms = [report.document for report in reports if report.document is not None]
        plan = plans.within_room(plan, rooms, spares_history="max_bytes" not in fields)
        if not plan.max_writes:
            raise _no_room(plan)
        return plan

    def _authorize(self, parent: bytes) -> tuple[bytes, bool]:
        """Return the test's prefix below ``parent``, and whether the caller may also read it.

        The caller's grants never supply a parent: an application would receive the test's keys.
        """
        authorizer = self._store.authorizer
        authorizer.catch_up()  # a permission may have just been granted
        prefix = plans.unused_prefix(parent)
        keys = prefix_range(prefix)
        authorizer.check_writes(keys, reason="" if parent else _NEEDS_PREFIX)
        permissions = authorizer.permissions()
        return prefix, permissions is not None and permissions.may_read(keys)

    def _start(self, plan: plans.Plan) -> Benchmark:
        from anchor.api.admin.bench_target import LocalTarget  # noqa: PLC0415 - rarely needed
        from anchor.reports.load_test import Benchmark  # noqa: PLC0415

        if self._is_starting or (self._latest is not None and not self._latest.wait(0)):
            detail = "this node is running another load test; try again when it has finished"
            raise Problem(409, "bench_running", detail, retryable=True)
        self._is_starting = True
        try:
            benchmark = Benchmark(plan, LocalTarget(self._store, self._limits, plan.consistency))
            benchmark.start()
        finally:
            self._is_starting = False
        self._latest = benchmark
        return benchmark


class _Run:
    """The lines of a running test. The test stops when the client disconnects."""

    def __init__(self, benchmark: Benchmark, head: dict[str, Any], sock: Any) -> None:  # noqa: ANN401
        self._benchmark = benchmark
        self._head = head
        self._sock = sock

    def documents(self) -> Iterator[dict[str, Any]]:
        """Yield the plan, the progress several times per second, and the result."""
        yield self._head
        while not self._benchmark.wait(plans.PROGRESS_SECONDS):
            if has_hung_up(self._sock):
                self._benchmark.stop()
            yield {"progress": self._benchmark.progress()}
        yield {**self._head, **self._benchmark.result()}

    def __iter__(self) -> Iterator[bytes]:
        return (json.dumps(document).encode() + b"\n" for document in self.documents())

    def close(self) -> None:
        self._benchmark.stop()


def _parse_parameters(fields: dict[str, Any]) -> dict[str, Any]:
    parameters = {name: fields[name] for name in _RANGES if name in fields}
    for name, number in parameters.items():
        low, high = _RANGES[name]
        kind = "number" if name == "duration_seconds" else "whole number"
        if not low <= number <= high or (kind != "number" and number != math.floor(number)):
            raise bad_request(f'the field "{name}" is not a {kind} from {low} to {high}')
        parameters[name] = number if kind == "number" else int(number)
    if "consistency" in fields:
        known = [consistency.value for consistency in Consistency]
        if fields["consistency"] not in known:
            raise bad_request(f'the field "consistency" is not one of {", ".join(known)}')
        parameters["consistency"] = fields["consistency"]
    return parameters


def _parse_prefix(fields: dict[str, Any]) -> bytes:
    encoding = fields.get("prefix_encoding", "utf-8")
    if encoding not in {"utf-8", "base64"}:
        raise bad_request('the field "prefix_encoding" is not utf-8 or base64')
    text: str = fields.get("prefix", "")
    try:
        return base64.b64decode(text, validate=True) if encoding == "base64" else text.encode()
    except ValueError:
        raise bad_request(f'the field "prefix" is not valid {encoding}') from None


def _no_room(plan: plans.Plan) -> Problem:
    if plan.limited_by == "quota":
        detail = "a member is too close to its quota for a load test; delete keys or raise it"
        return Problem(507, "quota_exceeded", detail)
    detail = "a member has too little disk space for a load test; free some"
    return Problem(507, "disk_full", detail)
