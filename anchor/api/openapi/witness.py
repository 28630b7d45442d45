"""Describes the routes that manage the witness."""

from __future__ import annotations

from anchor.api.openapi import common
from anchor.api.openapi.common import (
    body,
    content,
    done,
    flag,
    operation,
    problem,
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
