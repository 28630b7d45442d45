"""Describes ``/bench``."""

from __future__ import annotations

from anchor.api.openapi import common
from anchor.api.openapi.common import (
    NDJSON,
    array,
    body,
    choice,
    content,
    count,
    flag,
    nullable,
    number,
    operation,
    problem,
    record,
    ref,
    response,
    strict,
    text,
)
from anchor.node.consistency import Consistency
from anchor.reports import load_test as bench

_SETTINGS = {
    "prefix": text("In a request, where the test creates its own prefix. In a plan, that prefix."),
    "prefix_encoding?": common.ENCODING,
    "clients": count(minimum=1, maximum=bench.MAX_CLIENTS),
    "value_bytes": count(maximum=bench.MAX_VALUE_BYTES),
    "duration_seconds": number(
        "The length of each phase.",
        minimum=bench.MIN_DURATION_SECONDS,
        maximum=bench.MAX_DURATION_SECONDS,
    ),
    "consistency": choice("Of the reads.", *(level.value for level in Consistency)),
    "max_bytes": count("Writing ends after this much.", minimum=1, maximum=bench.HIGHEST_MAX_BYTES),
}
_REQUEST = strict({**common.optional(_SETTINGS), "dry_run?": flag("Only returns the plan.")})

PATHS = {
    "/bench": {
        "post": operation(
            "runLoadTest",
            "Run a short load test on this node. It writes and then reads keys below a prefix of "
            "its own, with the caller's permissions, and deletes them. It stops when the caller "
            "disconnects.",
            {
                200: response(
                    "The result. With `Accept: application/x-ndjson`, the plan and lines of "
                    "progress come first.",
                    content(ref("LoadTest"))
                    | content({"oneOf": [ref("LoadTest"), ref("LoadTestProgress")]}, None, NDJSON),
                ),
                409: problem("`bench_running`: this node is running another test."),
                **common.BODY_ERRORS,
                **common.WRITE_ERRORS,
            },
            request_body=body(content(_REQUEST, {"duration_seconds": 1}), required=False),
        )
    }
}

_PLAN = {
    **_SETTINGS,
    "limited_by": nullable(choice("Why `max_bytes` was lowered.", "quota", "disk", "history")),
    "may_read": flag("If false, the reads are skipped."),
    "keys": count(),
    "max_writes": count(),
}
_RATE = {"requests": count(), "errors": count(), "seconds": number(), "per_second": number()}
_ERROR = nullable(record({"code": text(), "detail": text()}))
_PERCENTILES = ("min", "p50", "p90", "p99", "p999", "max")
_PHASE = {
    **_RATE,
    "last_error": _ERROR,
    "latency_ms": nullable(record({name: nullable(number()) for name in _PERCENTILES})),
    "histogram": array(record({"up_to_ms": number(), "count": count()})),
}
SCHEMAS = {
    "LoadTestPhase": record(_PHASE),
    "LoadTest": record(
        {
            "plan": record(_PLAN),
            "writes?": nullable(ref("LoadTestPhase")),
            "reads?": nullable(ref("LoadTestPhase")),
            "error?": _ERROR,
            "cleaned_up?": flag("Whether the keys are deleted. Otherwise they expire."),
        },
        "A test's plan and, once it has run, its result.",
    ),
    "LoadTestProgress": record(
        {"progress": record({"phase": text(), "fraction": number(), **_RATE})}
    ),
}
