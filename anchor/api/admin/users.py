"""``/users`` and ``/tokens``: manage users, their permissions and their tokens.

A token is returned only once, in the response that creates it. The cluster stores its hash, and a
prefix of that hash is the token's id.
"""

from __future__ import annotations

import re
import secrets
import time
from typing import TYPE_CHECKING

from anchor.api.admin.permissions_parser import GRANT_FIELDS, grants_of, with_grants, without_grants
from anchor.api.auth.permissions_json import described_rights
from anchor.api.auth.user_admin import is_last_administrator
from anchor.api.http.body import parse_object
from anchor.api.http.responses import Problem, bad_request, json_answer, not_found, ok, send
from anchor.api.http.wsgi import json_body_of
from anchor.security.permissions import NO_RIGHTS
from anchor.security.tokens import TOKEN_BEGINS
from anchor.security.users import (
    TOKEN_ID_DIGITS,
    USER,
    Token,
    User,
    hash_of_token,
    is_name,
    token_id,
    token_name,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    import falcon

    from anchor.api.auth.user_admin import Registrar
    from anchor.api.limits import Limits
    from anchor.security.users import Accounts

_ID = re.compile(rf"[0-9a-f]{{{TOKEN_ID_DIGITS},64}}")
_CHANGES: Mapping[str, type] = {"grant": dict, "revoke": dict}


class Users:
    """``/users``."""

    def __init__(self, registrar: Registrar) -> None:
        self._registrar = registrar

    def on_get(self, _req: falcon.Request, resp: falcon.Response) -> None:
        accounts = self._registrar.newest()
        users = [_described(accounts, name) for name in sorted(accounts.users)]
        send(json_answer({"users": users}), resp)


class OneUser:
    """``/users/{name}``."""

    def __init__(self, registrar: Registrar, limits: Limits) -> None:
        self._registrar = registrar
        self._limit = limits.max_json_bytes

    def on_get(self, _req: falcon.Request, resp: falcon.Response, name: str) -> None:
        send(json_answer(_described(self._registrar.newest(), name)), resp)

    def on_post(self, req: falcon.Request, resp: falcon.Response, name: str) -> None:
        """Grant and revoke permissions, creating the user if necessary."""
        asked = parse_object(json_body_of(req, self._limit), _CHANGES)
        more, less = (grants_of(asked.get(field, {}), f'"{field}"') for field in _CHANGES)
        _check_name(name)

        def change(accounts: Accounts) -> dict[bytes, bytes]:
            user = accounts.users.get(name, User())
            grants = without_grants(with_grants(user.grants, more), less)
            return {USER + name.encode(): User(grants, user.roles, user.password).encode()}

        self._registrar.change(_guarded(change))
        send(json_answer(_described(self._registrar.gate.accounts, name)), resp)

    def on_delete(self, _req: falcon.Request, resp: falcon.Response, name: str) -> None:
        """Delete a user and all of its tokens."""

        def change(accounts: Accounts) -> dict[bytes, bytes]:
            _user_in(accounts, name)
            tokens = {token_name(hashed): b"" for hashed in accounts.tokens_of(name)}
            return {USER + name.encode(): b"", **tokens}

        self._registrar.change(_guarded(change))
        send(ok(), resp)


class NewToken:
    """``/users/{name}/tokens``: creates a token, and the user if it does not exist."""

    def __init__(self, registrar: Registrar, limits: Limits) -> None:
        self._registrar = registrar
        self._limit = limits.max_json_bytes

    def on_post(self, req: falcon.Request, resp: falcon.Response, name: str) -> None:
        body = json_body_of(req, self._limit)
        grants = grants_of(parse_object(body, GRANT_FIELDS) if body else {}, "the body")
        _check_name(name)
        token = TOKEN_BEGINS + secrets.token_urlsafe(32)
        hashed = hash_of_token(token.encode())

        def change(accounts: Accounts) -> dict[bytes, bytes]:
            made = {token_name(hashed): Token(name, int(time.time())).encode()}
            user = accounts.users.get(name)
            if user is None:
                return {USER + name.encode(): User(grants).encode(), **made}
            if grants not in {NO_RIGHTS, user.grants}:
                raise Problem(
                    409,
                    "user_exists",
                    f"the user {name} exists with other permissions: omit them to add a token, or "
                    "change them first; nothing was done",
                )
            return made

        self._registrar.change(change)
        content = {"user": name, "id": token_id(hashed), "token": token}
        send(json_answer(content)._replace(status=201), resp)


class OneToken:
    """``/tokens/{token_id}``: revokes a token."""

    def __init__(self, registrar: Registrar) -> None:
        self._registrar = registrar

    def on_delete(self, _req: falcon.Request, resp: falcon.Response, token_id: str) -> None:
        if not _ID.fullmatch(token_id):
            raise bad_request(f"a token id has {TOKEN_ID_DIGITS} hexadecimal digits")

        def change(accounts: Accounts) -> dict[bytes, bytes]:
            found = [each for each in accounts.tokens if each.hex().startswith(token_id)]
            if not found:
                raise not_found(f"there is no token {token_id}")
            return {token_name(hashed): b"" for hashed in found}

        self._registrar.change(_guarded(change))
        send(ok(), resp)


def _check_name(name: str) -> None:
    if not is_name(name):
        raise bad_request(
            "a user name has up to 64 letters, digits and . _ @ -, a letter or digit first"
        )


def _user_in(accounts: Accounts, name: str) -> User:
    user = accounts.users.get(name)
    if user is None:
        raise not_found(f"there is no user {name[:64]}")
    return user


def _guarded(
    change: Callable[[Accounts], dict[bytes, bytes]],
) -> Callable[[Accounts], dict[bytes, bytes]]:
    """Wrap a change so that it is rejected if it leaves no administrator with a token."""

    def guarded(accounts: Accounts) -> dict[bytes, bytes]:
        changes = change(accounts)
        if is_last_administrator(accounts, changes):
            raise Problem(
                409,
                "last_administrator",
                "this would remove the last administrator: create a token for another one first; "
                "nothing was done",
            )
        return changes

    return guarded


def _described(accounts: Accounts, name: str) -> dict[str, object]:
    user = _user_in(accounts, name)
    tokens = [
        {"id": token_id(hashed), "created": token.created}
        for hashed, token in sorted(
            accounts.tokens_of(name).items(), key=lambda item: item[1].created
        )
    ]
    return {"name": name, **described_rights(user.grants), "roles": [*user.roles], "tokens": tokens}
