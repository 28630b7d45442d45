"""Describes the routes that manage the witness."""

from __future__ import annotations

from anchor.api.openapi import common
from anchor.api.openapi.common import (
    array,
    body,
    choice,
    content,
    count,
    done,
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

_LOCATION = text(
    "An absolute directory, `s3://BUCKET/KEY` or `https://HOST:PORT/KEY`.",
    pattern="^(/|s3://|https?://)",
)
_FORCE = flag("Overwrites the record of another cluster.", default=False)
_ERRORS = {
    409: problem("`witness_conflict`, `quorum_would_be_lost` or `change_in_progress`."),
    422: problem(
        "`witness_unreachable`, `witness_unsafe`, `witness_not_shared`, `unsupported_protocol`, "
        "or `unreachable` for a voter that is down."
    ),
    **common.BODY_ERRORS,
    **common.WRITE_ERRORS,
    504: problem("`timeout`: the change may still take effect. Repeat the request."),
}

PATHS = {
    "/witness": {
        "get": operation(
            "getWitness",
            "Read every member's view of the witness. It needs no leader.",
            {200: response("The views, which are null without one.", content(ref("WitnessViews")))},
        ),
        "put": operation(
            "setWitness",
            "Add or replace the witness. Every voter must be up, and accesses the location.",
            {200: done("The witness is at this location."), **_ERRORS},
            request_body=body(
                content(
                    strict({"location": _LOCATION, "force?": _FORCE}),
                    {"location": "/mnt/nas/anchor-witness"},
                )
            ),
        ),
        "delete": operation(
            "removeWitness",
            "Remove the witness and delete its record. A majority of the voters must be up.",
            {200: done("The cluster has no witness."), **_ERRORS},
        ),
    },
    "/witness/reset": {
        "post": operation(
            "resetWitness",
            "Replace the record with a new one at the same location. Every voter must be up.",
            {
                200: done("The witness has a new record."),
                404: problem("`no_witness`: the cluster has none."),
                **_ERRORS,
            },
            request_body=body(content(strict({"force?": _FORCE}), {}), required=False),
        )
    },
}

SCHEMAS = {
    "Witness": record(
        {
            "location": _LOCATION,
            "id": nullable(text("Changes with each reset. Null while the witness is pending.")),
            "votes": flag("Whether it breaks ties, which needs an even number of voters."),
            "state": choice(
                "The result of this node's last access. A pending witness is not in use yet.",
                *("pending", "unknown", "ok", "unreachable"),
                *("missing", "damaged", "foreign", "rolled_back", "fenced"),
            ),
            "error": nullable(text("Why the state is not ok.")),
            "degraded": flag("Whether acknowledged writes may be on the holders only."),
            "holders": array(text(), "The members that have all writes, while degraded."),
            "waiting_for": array(text(), "The holders without which this node cannot be elected."),
            "version": nullable(count("The version of the newest record that was read.")),
            "term": nullable(count("The term in that record.")),
            "latency_seconds?": nullable(number("The higher of the read and write latencies.")),
        },
        "One node's view of the witness.",
    ),
    "WitnessViews": record(
        {
            "witness": nullable(ref("Witness")),
            "members": array(record({"id": text(), "witness": nullable(ref("Witness"))})),
            "missing": common.MISSING,
        }
    ),
}
