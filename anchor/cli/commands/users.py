"""The ``token …`` and ``user …`` subcommands, which manage users and their permissions."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from anchor.cli.errors import fail
from anchor.cli.output import OK, USAGE, table, write

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from anchor.cli.parse import RunVerb
    from anchor.client import Client


def new_token(client: Client, plan: RunVerb) -> int:
    """Create a token and print only the token, so that scripts can capture it."""
    (name,) = plan.operands
    made = client.administer("POST", f"{_path(name)}/tokens", plan.grants)
    write(f"{made['token']}\n".encode())
    return OK


def tokens(client: Client, plan: RunVerb) -> int:  # noqa: ARG001 - common handler signature
    """Print one row per token."""
    rows = [
        (token["id"], user["name"], _day(token["created"]))
        for user in client.administer("GET", "/users")["users"]
        for token in user["tokens"]
    ]
    write(table(("ID", "USER", "CREATED"), rows).encode())
    return OK


def revoke_token(client: Client, plan: RunVerb) -> int:
    """Revoke a token."""
    client.administer("DELETE", f"/tokens/{quote(plan.operands[0], safe='')}")
    write(b"OK\n")
    return OK


def users(client: Client, plan: RunVerb) -> int:  # noqa: ARG001 - common handler signature
    """Print one row per user."""
    rows = [
        (
            user["name"],
            len(user["tokens"]),
            ", ".join(f"{may} {what}" for may, what in _rights(user)),
        )
        for user in client.administer("GET", "/users")["users"]
    ]
    write(table(("NAME", "TOKENS", "MAY"), rows).encode())
    return OK


def show(client: Client, plan: RunVerb) -> int:
    """Print one row per permission of a user."""
    user = client.administer("GET", _path(plan.operands[0]))
    write(table(("MAY", "WHAT"), [*_rights(user)]).encode())
    return OK


def remove(client: Client, plan: RunVerb) -> int:
    """Delete a user and its tokens."""
    client.administer("DELETE", _path(plan.operands[0]))
    write(b"OK\n")
    return OK


def grant(client: Client, plan: RunVerb) -> int:
    """Grant permissions to a user."""
    return _change(client, plan, "grant")


def revoke(client: Client, plan: RunVerb) -> int:
    """Revoke permissions from a user."""
    return _change(client, plan, "revoke")


def _change(client: Client, plan: RunVerb, how: str) -> int:
    if not plan.grants:
        why = "specify the permissions, such as --read app/"
        return fail(f"user {how} {plan.operands[0]}", why, USAGE)
    client.administer("POST", _path(plan.operands[0]), {how: plan.grants})
    write(b"OK\n")
    return OK


def _rights(user: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    for may in ("read", "write"):
        for granted in user[may]:
            if "key" in granted:
                yield may, f"the key {granted['key']}"
            else:
                yield may, f"{granted['prefix']}*"
    if user["state"]:
        yield "see", "the state"
    if user["admin"]:
        yield "do", "everything"
    for role in user["roles"]:
        yield "do", f"what the role {role} may"


def _path(name: str) -> str:
    return f"/users/{quote(name, safe='@')}"


def _day(seconds: float) -> str:
    return datetime.fromtimestamp(seconds, UTC).date().isoformat()
