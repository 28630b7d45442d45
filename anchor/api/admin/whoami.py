"""``GET /whoami``: the caller's name and permissions, and whether it has to log in."""

from __future__ import annotations

from functools import reduce
from typing import TYPE_CHECKING

from anchor.api.admin.permissions_parser import with_grants
from anchor.api.auth.permissions_json import describe_permissions
from anchor.api.http.responses import json_response, send
from anchor.security.access_policy import current_caller
from anchor.security.permissions import ALL_PERMISSIONS

if TYPE_CHECKING:
    import falcon

    from anchor.api.auth.authorizer import Authorizer
    from anchor.security.permissions import Permissions


def describe_caller(
    authorizer: Authorizer | None, _req: falcon.Request, resp: falcon.Response
) -> None:
    """Describe the caller. Invalid credentials get 401, but missing ones do not.

    ``authorizer`` is None on a node without ``--secure``.
    """
    name, grants = ("", ALL_PERMISSIONS) if authorizer is None else _identify(authorizer)
    content = {
        "secure": authorizer is not None,
        "login_required": authorizer is not None and not authorizer.access.is_permissive_cluster,
        "user": name or None,
        "permissions": None if grants is None else describe_permissions(grants),
    }
    send(json_response(content), resp)


def _identify(authorizer: Authorizer) -> tuple[str, Permissions | None]:
    """Return the caller's name, and its own grants together with those of its roles.

    The effective permissions would not do: they merge adjacent prefixes into a range, which is no
    prefix that a client could list.
    """
    caller = current_caller.get()
    if authorizer.permissions() is None and (caller.token_hash or caller.cert_user):
        authorizer.check_authenticated()  # the token may be newer than this node's state
    effective, accounts = authorizer.permissions(), authorizer.access.accounts
    if effective is None or effective.administers:
        return caller.name, effective
    user = accounts.users[caller.name]
    roles = [accounts.roles[role] for role in user.roles if role in accounts.roles]
    return caller.name, reduce(with_grants, roles, user.grants)
