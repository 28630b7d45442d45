"""Describes ``/whoami``, ``/logout``, ``/users`` and ``/tokens``."""

from __future__ import annotations

from anchor.api.openapi import common, schemas
from anchor.api.openapi.common import (
    body,
    content,
    done,
    flag,
    operation,
    parameter,
    problem,
    ref,
    response,
    strict,
    text,
)
from anchor.security.names import NAME_RULE
from anchor.security.tokens import MAX_LABEL_LENGTH, MAX_TTL_DAYS

_NAME = parameter(
    "path",
    "name",
    text(
        f"The user, percent-encoded; {NAME_RULE}. A proxy may alter a slash in the path, so the "
        "name may be in the query instead, as in `/users/-?name=corp/ops`."
    ),
    "ann@example.com",
)
_TOKEN_ID = schemas.UNNAMED["CreatedToken"]["properties"]["id"]
_TOKEN_OPTIONS = {
    "ttl": text(f"A duration such as `30d`, in whole seconds up to `{MAX_TTL_DAYS}d`."),
    "label": text("What the token is for.", maxLength=MAX_LABEL_LENGTH),
}
_PERMISSIONS = schemas.SCHEMAS["Permissions"]["properties"]
_APP = {"read": [{"prefix": "app/"}], "write": [{"key": "app/flag"}]}
_GRANTED = {**_APP, "state": False, "compact": False, "admin": False}
_TOKEN = {
    "id": "3f2a41c5a1d0",
    "created": 1772357400,
    "expires": None,
    "label": "CI",
    "origin": "administrator",
}
_USER = content(ref("User"), {"name": "ann", **_GRANTED, "roles": [], "tokens": [_TOKEN]})
_UNKNOWN = {404: problem("`not_found`: it does not exist.")}
_LAST = {409: problem("`last_administrator`: no administrator would remain.")}
_LINKS = {
    "revokeToken": {"operationId": "revokeToken", "parameters": {"token_id": "$response.body#/id"}},
    "getUser": {"operationId": "getUser", "parameters": {"name": "$response.body#/user"}},
}

PATHS = {
    "/whoami": {
        "get": operation(
            "whoami",
            "Describe the caller. A client without credentials learns whether it has to log in.",
            {
                200: response(
                    "The caller.",
                    content(
                        ref("Caller"),
                        {"secure": True, "login_required": True, "user": "ann"}
                        | {"permissions": _GRANTED},
                    ),
                ),
                401: problem("`unauthenticated`: the credentials are invalid.", "WWW-Authenticate"),
                **common.CLUSTER_ERRORS,
            },
        )
    },
    "/logout": {
        "post": operation(
            "logOut",
            "End the caller's password login. Its token must be from "
            "`POST /v3/auth/authenticate?revocable=true`, because other logins share a token.",
            {
                200: done("The token is revoked."),
                400: problem("`bad_request`: the token is not that of a revocable login."),
                **common.WRITE_ERRORS,
            },
        )
    },
    "/users": {
        "get": operation(
            "listUsers",
            "List the users.",
            {
                200: response("All users, by name.", content(schemas.UNNAMED["Users"])),
                400: problem("`bad_request`: `usage` is neither `true` nor `false`."),
                **common.CLUSTER_ERRORS,
            },
            (parameter("query", "usage?", flag("Ask all members about the use of each token.")),),
        )
    },
    "/users/{name}": {
        "get": operation(
            "getUser",
            "Describe a user.",
            {200: response("The user.", _USER), **_UNKNOWN, **common.CLUSTER_ERRORS},
            (_NAME,),
        ),
        "post": operation(
            "changeUser",
            "Grant and revoke permissions. This creates the user if necessary, unless it only "
            "revokes. A grant must be revoked exactly as it was given, and the user keeps what its "
            "`roles` allow. The field `grant` also unblocks the name.",
            {200: response("The changed user.", _USER), **_UNKNOWN, **_LAST}
            | common.BODY_ERRORS
            | common.WRITE_ERRORS,
            (_NAME,),
            body(
                content(
                    strict({"grant?": ref("Grants"), "revoke?": ref("Grants")}), {"grant": _APP}
                )
            ),
        ),
        "delete": operation(
            "deleteUser",
            "Delete a user and its tokens. A name of the form `ISSUER:NAME` is then blocked.",
            {200: done("The user is deleted."), **_UNKNOWN, **_LAST, **common.WRITE_ERRORS},
            (_NAME,),
        ),
    },
    "/users/{name}/block": {
        "delete": operation(
            "unblockUser",
            "Unblock a removed user of an issuer. New JWTs get the permissions of their groups.",
            {200: done("The name is unblocked."), **_UNKNOWN, **common.WRITE_ERRORS},
            (_NAME,),
        )
    },
    "/users/{name}/tokens": {
        "post": operation(
            "createToken",
            "Create a token. If the user is new, it is created with the permissions in the body.",
            {
                201: response(
                    "The token, which is never shown again.",
                    content(
                        schemas.UNNAMED["CreatedToken"],
                        {"user": "ann", **_TOKEN, "token": "anchor_…"},
                    ),
                )
                | {"links": _LINKS},
                409: problem("`user_exists`: the user has other permissions than those given."),
                **common.BODY_ERRORS,
                **common.WRITE_ERRORS,
            },
            (_NAME,),
            body(
                content(ref("TokenRequest"), _APP | {"ttl": "30d", "label": "CI"}), required=False
            ),
        )
    },
    "/tokens/{token_id}": {
        "delete": operation(
            "revokeToken",
            "Revoke a token.",
            {200: done("The token is revoked."), **_UNKNOWN, **_LAST, **common.WRITE_ERRORS},
            (parameter("path", "token_id", _TOKEN_ID, _TOKEN["id"]),),
        )
    },
}

SCHEMAS = {
    "Grants": strict(common.optional(_PERMISSIONS), "Permissions, with at most 1,000 grants."),
    "TokenRequest": strict(
        common.optional(_PERMISSIONS | _TOKEN_OPTIONS),
        "A new user's permissions, and the token's TTL and label.",
    ),
}
