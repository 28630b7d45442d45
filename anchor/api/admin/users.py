"""``/users`` and ``/tokens``: manage users, their permissions and their tokens.

A token is returned only once, in the response that creates it. The cluster stores its hash, and a
prefix of that hash is the token's id.
"""

from __future__ import annotations

import re
import time
from typing import TYPE_CHECKING

from anchor.api.admin.permissions_parser import (
    GRANT_FIELDS,
    parse_grants,
    with_grants,
    without_grants,
)
from anchor.api.auth.permissions_json import describe_permissions
from anchor.api.auth.user_admin import removes_last_admin
from anchor.api.http.body import parse_object
from anchor.api.http.responses import Problem, bad_request, json_response, not_found, ok, send
from anchor.api.http.wsgi import read_json_body
from anchor.security.permissions import NO_PERMISSIONS
from anchor.security.users import (
    TOKEN_ID_DIGITS,
    USER,
    Token,
    User,
    hash_token,
    is_valid_name,
    new_token,
    token_id,
    token_record_name,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    import falcon

    from anchor.api.auth.user_admin import UserAdmin
    from anchor.api.limits import Limits
    from anchor.security.users import Accounts

_ID = re.compile(rf"[0-9a-f]{{{TOKEN_ID_DIGITS},64}}")
_CHANGE_FIELDS: Mapping[str, type] = {"grant": dict, "revoke": dict}


def list_users(user_admin: UserAdmin, _req: falcon.Request, resp: falcon.Response) -> None:
    """Return all users, in order of their names."""
    accounts = user_admin.latest_accounts()
    users = [_describe_user(accounts, name) for name in sorted(accounts.users)]
    send(json_response({"users": users}), resp)


def get_user(user_admin: UserAdmin, _req: falcon.Request, resp: falcon.Response, name: str) -> None:
    """Return a user's permissions, roles and token ids."""
    send(json_response(_describe_user(user_admin.latest_accounts(), name)), resp)


def change_user(
    user_admin: UserAdmin, limits: Limits, req: falcon.Request, resp: falcon.Response, name: str
) -> None:
    """Grant and revoke permissions, creating the user if necessary."""
    fields = parse_object(read_json_body(req, limits.max_json_bytes), _CHANGE_FIELDS)
    granted, revoked = (
        parse_grants(fields.get(field, {}), f'"{field}"') for field in _CHANGE_FIELDS
    )
    _check_name(name)

    def change(accounts: Accounts) -> dict[bytes, bytes]:
        user = accounts.users.get(name, User())
        grants = without_grants(with_grants(user.grants, granted), revoked)
        return {USER + name.encode(): User(grants, user.roles, user.password).encode()}

    user_admin.change(_require_administrator(change))
    send(json_response(_describe_user(user_admin.access.accounts, name)), resp)


def delete_user(
    user_admin: UserAdmin, _req: falcon.Request, resp: falcon.Response, name: str
) -> None:
    """Delete a user and all of its tokens."""

    def change(accounts: Accounts) -> dict[bytes, bytes]:
        _get_user(accounts, name)
        tokens = {token_record_name(token_hash): b"" for token_hash in accounts.tokens_of(name)}
        return {USER + name.encode(): b"", **tokens}

    user_admin.change(_require_administrator(change))
    send(ok(), resp)


def create_token(
    user_admin: UserAdmin, limits: Limits, req: falcon.Request, resp: falcon.Response, name: str
) -> None:
    """Create a token, and the user if it does not exist."""
    body = read_json_body(req, limits.max_json_bytes)
    grants = parse_grants(parse_object(body, GRANT_FIELDS) if body else {}, "the body")
    _check_name(name)
    token = new_token()
    token_hash = hash_token(token.encode())

    def change(accounts: Accounts) -> dict[bytes, bytes]:
        records = {token_record_name(token_hash): Token(name, int(time.time())).encode()}
        user = accounts.users.get(name)
        if user is None:
            return {USER + name.encode(): User(grants).encode(), **records}
        if grants not in {NO_PERMISSIONS, user.grants}:
            raise Problem(
                409,
                "user_exists",
                f"the user {name} exists with other permissions: omit them to add a token, or "
                "change them first; nothing was done",
            )
        return records

    user_admin.change(change)
    content = {"user": name, "id": token_id(token_hash), "token": token}
    send(json_response(content)._replace(status=201), resp)


def revoke_token(
    user_admin: UserAdmin, _req: falcon.Request, resp: falcon.Response, token_id: str
) -> None:
    """Revoke the tokens whose hashes begin with this id."""
    if not _ID.fullmatch(token_id):
        raise bad_request(f"a token id has {TOKEN_ID_DIGITS} hexadecimal digits")

    def change(accounts: Accounts) -> dict[bytes, bytes]:
        matches = [digest for digest in accounts.tokens if digest.hex().startswith(token_id)]
        if not matches:
            raise not_found(f"there is no token {token_id}")
        return {token_record_name(token_hash): b"" for token_hash in matches}

    user_admin.change(_require_administrator(change))
    send(ok(), resp)


def _check_name(name: str) -> None:
    if not is_valid_name(name):
        raise bad_request(
            "a user name has up to 64 letters, digits and . _ @ -, a letter or digit first"
        )


def _get_user(accounts: Accounts, name: str) -> User:
    user = accounts.users.get(name)
    if user is None:
        raise not_found(f"there is no user {name[:64]}")
    return user


def _require_administrator(
    change: Callable[[Accounts], dict[bytes, bytes]],
) -> Callable[[Accounts], dict[bytes, bytes]]:
    """Wrap a change so that it is rejected if it leaves no administrator with a token."""

    def checked_change(accounts: Accounts) -> dict[bytes, bytes]:
        changes = change(accounts)
        if removes_last_admin(accounts, changes):
            raise Problem(
                409,
                "last_administrator",
                "this would remove the last administrator: create a token for another one first; "
                "nothing was done",
            )
        return changes

    return checked_change


def _describe_user(accounts: Accounts, name: str) -> dict[str, object]:
    user = _get_user(accounts, name)
    by_age = sorted(accounts.tokens_of(name).items(), key=lambda item: item[1].created)
    tokens = [{"id": token_id(digest), "created": token.created} for digest, token in by_age]
    grants = describe_permissions(user.grants)
    return {"name": name, **grants, "roles": [*user.roles], "tokens": tokens}
