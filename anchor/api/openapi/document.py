"""Assembles the OpenAPI document from the descriptions of the areas."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.api.openapi import (
    bench,
    common,
    diagnostics,
    history,
    issuers,
    keys,
    membership,
    monitoring,
    rollouts,
    schemas,
    sessions,
    status,
    transactions,
    users,
    witness,
)
from anchor.api.openapi.common import Json, problem
from anchor.security.access_policy import Requirement
from anchor.settings import VERSION

if TYPE_CHECKING:
    from collections.abc import Iterable

    from anchor.api.router import Route

_AREAS = {
    "keys": (keys, "Read, write, list, import and export keys."),
    "transactions": (transactions, "Compare and change several keys atomically."),
    "history": (history, "Watch changes, and query past revisions."),
    "sessions": (sessions, "Sessions, leases, locks and services."),
    "rollouts": (rollouts, "The delivery of changes to hosts."),
    "status": (status, "The state of a node and of the cluster."),
    "monitoring": (monitoring, "Probes, events and metrics."),
    "diagnostics": (diagnostics, "Find what uses space, causes load or is slow."),
    "bench": (bench, "A short load test."),
    "membership": (membership, "Members, the leader and backups."),
    "witness": (witness, "The tiebreaker for an even number of voters."),
    "users": (users, "Users, tokens and permissions."),
    "issuers": (issuers, "The issuers whose JWTs work as tokens."),
}
_INTRODUCTION = """\
anchor is a strongly consistent key-value store. Any node serves any request.

- Keys and values are arbitrary bytes. In JSON they are text, unless an `encoding` or \
`key_encoding` field beside them is `base64`. In a URL they are percent-encoded.
- Errors are `application/problem+json` with a stable `code`. Their `effect` says \
whether a write was applied.
- Later versions may add fields to responses. Unknown fields in requests are rejected.
- In a request, a field that is `null` counts as omitted.
- For `application/x-ndjson`, a schema describes one line of the body.
- Every `GET` also accepts `HEAD`.

etcd's API below `/v3/` and the web console below `/ui/` are not described here. \
`anchor.pyz help http` has the manual.
"""
_BEARER = {
    "type": "http",
    "scheme": "bearer",
    "description": "A token, for a node with authorization. A client certificate that names "
    "a user works too. Other nodes need no credentials.",
}
_RESPONSES = {
    "Invalid": common.INVALID,
    "Unauthenticated": problem("`unauthenticated`: no valid token was sent.", "WWW-Authenticate"),
    "Forbidden": problem("`forbidden`, `session_foreign` or `foreign_page`; `detail` says why."),
    "OtherError": problem("Another error, such as 408, 431 or 500."),
}


def build_document(routes: Iterable[Route]) -> Json:
    """Return the OpenAPI document. Parts of it are shared, so it must not be modified."""
    requirements = {
        (route.path, method): route.requirement
        for route in routes
        for method in route.methods.split()
    }
    paths: Json = {}
    named = common.SCHEMAS | schemas.SCHEMAS
    for tag, (area, _) in _AREAS.items():
        named |= getattr(area, "SCHEMAS", {})
        for route, methods in area.PATHS.items():
            paths[route] = {
                method: _completed(
                    operation,
                    tag,
                    requirements[route, "GET" if method == "head" else method.upper()],
                )
                for method, operation in methods.items()
            }
    headers = {
        name: {"description": schema["description"], "schema": _without_description(schema)}
        for name, schema in common.HEADERS.items()
    }
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "anchor",
            "version": VERSION,
            "description": _INTRODUCTION,
            "license": {"name": "MIT", "identifier": "MIT"},
        },
        "servers": [{"url": "/", "description": "The node that served this document."}],
        "tags": [{"name": tag, "description": text} for tag, (_, text) in _AREAS.items()],
        "paths": paths,
        "components": {
            "schemas": named,
            "headers": headers,
            "responses": _RESPONSES,
            "securitySchemes": {"token": _BEARER},
        },
    }


def _completed(operation: Json, tag: str, requirement: Requirement) -> Json:
    """Add the tag, the permission, and the errors that any operation can have."""
    shared = {"400": "Invalid", "default": "OtherError"}
    description = operation.get("description", "")
    if requirement is not Requirement.NONE:
        shared |= {"401": "Unauthenticated", "403": "Forbidden"}
        description += f"\n\nWith authorization, this needs {requirement.value}."
    references = {code: {"$ref": f"#/components/responses/{name}"} for code, name in shared.items()}
    return {
        "tags": [tag],
        **operation,
        **({"description": description.strip()} if description else {}),
        "security": [{"token": []}, {}],  # the second is for a node without --secure
        "responses": dict(sorted((references | operation["responses"]).items())),
    }


def _without_description(schema: Json) -> Json:
    return {name: value for name, value in schema.items() if name != "description"}
