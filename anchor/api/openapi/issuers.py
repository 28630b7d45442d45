"""Describes ``/issuers``."""

from __future__ import annotations

from anchor.api.admin.issuers import MAX_AUDIENCES, MAX_TEXT_LENGTH
from anchor.api.openapi import common
from anchor.api.openapi.common import (
    array,
    body,
    content,
    done,
    flag,
    nullable,
    operation,
    parameter,
    problem,
    record,
    ref,
    response,
    strict,
    text,
)
from anchor.security.issuers import ISSUER_NAME, ISSUER_NAME_RULE

_NAME = parameter(
    "path", "name", text(f"The issuer; {ISSUER_NAME_RULE}.", pattern=f"^{ISSUER_NAME}$"), "corp"
)
_LENGTH: common.Json = {"minLength": 1, "maxLength": MAX_TEXT_LENGTH}
_URL = text("The exact value of the claim `iss`.", **_LENGTH)
_AUDIENCES = array(text(**_LENGTH), "The claim `aud` must have one of these.") | {
    "minItems": 1,
    "maxItems": MAX_AUDIENCES,
}
_NAME_CLAIM = text("The claim that names the user; by default `sub`.", **_LENGTH)
_GROUPS_CLAIM = text("The claim that lists the groups; by default `groups`.", **_LENGTH)
_SETTINGS = {"url": "https://id.example.com", "audiences": ["anchor"], "name_claim": "email"}
_ISSUER = {
    "name": "corp",
    **_SETTINGS,
    "groups_claim": "groups",
    "pinned": False,
    "key_ids": ["k1"],
    "ca_sha256": None,
}

PATHS = {
    "/issuers": {
        "get": operation(
            "listIssuers",
            "List the issuers whose JWTs work as tokens.",
            {
                200: response(
                    "All issuers, by name.", content(record({"issuers": array(ref("Issuer"))}))
                ),
                **common.CLUSTER_ERRORS,
            },
        )
    },
    "/issuers/{name}": {
        "put": operation(
            "putIssuer",
            "Add an issuer, or replace its settings and keys. Without `keys`, the node first "
            "fetches them from the issuer.",
            {
                200: response("The issuer.", content(ref("Issuer"), _ISSUER)),
                409: problem("`tls_required` or `user_exists`."),
                422: problem("`keys_unavailable`: the node could not fetch the keys."),
                **common.BODY_ERRORS,
                **common.WRITE_ERRORS,
            },
            (_NAME,),
            body(content(ref("IssuerRequest"), _SETTINGS)),
        ),
        "delete": operation(
            "deleteIssuer",
            "Stop trusting an issuer. Its users keep their permissions.",
            {
                200: done("The issuer is deleted."),
                404: problem("`not_found`: it does not exist."),
                **common.WRITE_ERRORS,
            },
            (_NAME,),
        ),
    },
}

SCHEMAS = {
    "IssuerRequest": strict(
        {
            "url": _URL,
            "audiences": _AUDIENCES,
            "name_claim?": _NAME_CLAIM,
            "groups_claim?": _GROUPS_CLAIM,
            "keys?": record(
                {"keys": array({"type": "object"})},
                "A JSON Web Key Set with public keys only. With it, no keys are fetched.",
            ),
            "ca?": text("The CAs that replace those of the system for fetching keys, in PEM."),
        }
    ),
    "Issuer": record(
        {
            "name": text(),
            "url": _URL,
            "audiences": _AUDIENCES,
            "name_claim": _NAME_CLAIM,
            "groups_claim": _GROUPS_CLAIM,
            "pinned": flag("Whether the keys were given, and so are never fetched."),
            "key_ids": array(text(), "The `kid` of each current key."),
            "ca_sha256": nullable(text("The digest of its CAs in PEM, if it has its own.")),
        }
    ),
}
