"""What a request that Falcon carries asks for, and its body."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.api.http.body import read_body
from anchor.api.http.key_json import wants_json
from anchor.api.http.request_headers import CONDITION_NAMES, Asked, ConditionFields
from anchor.api.http.responses import Problem

if TYPE_CHECKING:
    from collections.abc import Mapping

    import falcon

CERTIFIED = "anchor.user"
"""Has the user in the client's certificate; "" if there is none."""

CONNECTION = "anchor.connection"
"""Has the ``Connection`` of the request. It is missing under another WSGI server."""

RERUN = "anchor.rerun"
"""Is set when a GET runs a second time, after it has waited for memory for its response."""

TOLD = "anchor.told"
"""Has the JSON that came with a request, once it was read."""

_CONDITION_VARIABLES = [f"HTTP_{name.upper().replace('-', '_')}" for name in CONDITION_NAMES]


def asked_of(environ: Mapping[str, str]) -> Asked:
    """Gather what a request asks for."""
    consistency, accept, *conditions = (
        None if value is None else value.encode("latin-1")
        for value in map(environ.get, ("HTTP_X_CONSISTENCY", "HTTP_ACCEPT", *_CONDITION_VARIABLES))
    )
    given = any(value is not None for value in conditions)
    return Asked(consistency, wants_json(accept), ConditionFields(*conditions) if given else None)


def body_of(req: falcon.Request, too_large: Problem, limit: int) -> bytes:
    """Read a request's body whole, within a limit."""
    declared = req.env.get("CONTENT_LENGTH")
    return read_body(req.env["wsgi.input"], int(declared) if declared else None, too_large, limit)


def json_body_of(req: falcon.Request, limit: int) -> bytes:
    """Read a body that is JSON, or nothing, whole."""
    too_large = Problem(413, "body_too_large", f"at most {limit} bytes make sense here")
    body = req.env[TOLD] = body_of(req, too_large, limit)
    return body
