"""Describes the routes for probes and monitoring, except the status."""

from __future__ import annotations

from anchor.api.openapi import common
from anchor.api.openapi.common import (
    EVENT_STREAM,
    Json,
    array,
    choice,
    content,
    count,
    header,
    operation,
    parameter,
    problem,
    query,
    record,
    ref,
    response,
    text,
    timestamp,
)
from anchor.node.events import KINDS

_EXCLUDE = query("exclude", array(text(), "The checks to skip."))
_PLAIN = "text/plain"
_EVENT = {"number": 1772357400124, "time": "2026-03-01T09:30:00.123Z", "kind": "election"}
_EVENT |= {"message": "node2 is the leader in term 4"}


def _probe(name: str, explanation: str, check: str = "") -> Json:
    """Return the operations of a probe, or of its route for a single check such as ``check``."""
    failed = problem("A check failed; `detail` says why.", "Retry-After")
    failed["content"] |= content(text(), "[-] leader: no leader is known here\n", _PLAIN)
    passed = response("The checks pass.", content(text(), "OK", _PLAIN), "X-Warning")
    responses = {200: passed, 503: failed}
    parameters = [
        query("verbose", text("With any value, the body has a line per check.")),
        _EXCLUDE,
    ]
    if check:
        responses[404] = problem("`not_found`: there is no such check.")
        parameters.append(parameter("path", "name", text("The check.", minLength=1), check))
    return {"get": operation(name, explanation, responses, parameters)}


_ETCD_HEALTH = record({"health": choice("", "true", "false"), "reason": text()})
_VERSION = {
    "version": text("anchor's version."),
    "oldest_protocol": count("The oldest peer protocol that the node supports."),
    "newest_protocol": count(),
    "etcdserver": text("The etcd version that the node reports to etcd's clients."),
    "etcdcluster": text(),
    "storage": text(),
}

PATHS = {
    "/livez": _probe("isLive", "Check that the process responds. Restart the node if it fails."),
    "/livez/{name}": _probe("runLivenessCheck", "Run one check of `/livez`.", "process"),
    "/readyz": _probe(
        "isReady", "Check that the node can serve clients. It is for load balancers."
    ),
    "/readyz/{name}": _probe("runReadinessCheck", "Run one check of `/readyz`.", "leader"),
    "/health": {
        "get": operation(
            "etcdHealth",
            "Check the node's health, in etcd's format.",
            {
                200: response("Healthy.", content(_ETCD_HEALTH, {"health": "true", "reason": ""})),
                503: response("Unhealthy.", content(_ETCD_HEALTH)),
            },
            (query("serializable", text("`true` skips the checks that need a leader.")), _EXCLUDE),
        )
    },
    "/events": {
        "get": operation(
            "listEvents",
            "List this node's recent events. With `Accept: text/event-stream`, they are streamed.",
            {
                200: response(
                    "The events, oldest first.",
                    content(
                        record({"events": array(ref("Event")), "next": count("The next `since`.")}),
                        {"events": [_EVENT], "next": _EVENT["number"]},
                    )
                    | content(text("Each event's `data` is an Event."), None, EVENT_STREAM),
                ),
                503: problem("`overloaded`: the node has too many listeners.", "Retry-After"),
            },
            (
                query("since", count("Lists the events after this number.", maximum=10**15 - 1)),
                query("wait", common.duration("Waits for an event, up to 60 s.")),
                header("Last-Event-ID", text("Replaces `since` in a stream.")),
            ),
        )
    },
    "/metrics": {
        "get": operation(
            "getMetrics",
            "Read the Prometheus metrics.",
            {200: response("Prometheus' text format.", content(text(), None, _PLAIN))},
        )
    },
    "/version": {
        "get": operation(
            "getVersion",
            "Read the node's version.",
            {200: response("The versions.", content(record(_VERSION)))},
        )
    },
    "/openapi.json": {
        "get": operation(
            "getOpenApi",
            "Read this document.",
            {200: response("An OpenAPI 3.1 document.", content({"type": "object"}))},
        )
    },
    "/": {
        "get": operation(
            "getIntroduction",
            "Read a short introduction. A browser is sent to the web console instead.",
            {
                200: response("The main routes.", content(text(), None, _PLAIN)),
                302: response("For a browser, unless the node runs with `--no-ui`.", {}),
            },
        )
    },
}

SCHEMAS = {
    "Event": record(
        {
            "number": count("It increases, also across restarts."),
            "time": timestamp(),
            "kind": choice("", *KINDS),
            "message": text(),
        },
        "An event. Its other fields depend on its kind.",
        additionalProperties=True,
    )
}
