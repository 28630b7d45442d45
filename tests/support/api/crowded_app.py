"""An application with many items of every kind, and the administrative requests that meet them."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from dataclasses import replace
from itertools import batched

from anchor.conventions.jobs import Progress, Record
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.service import EtcdService
from anchor.fsm import Lifetime, OpenSession, Write, encode_command, encode_put, session_id
from anchor.security.access_policy import current_caller
from anchor.security.issuers import Issuer
from anchor.security.permissions import Permissions, prefix_range
from anchor.security.users import (
    BLOCKED,
    BY_ANYBODY,
    ISSUER,
    ROLE,
    USER,
    Token,
    User,
    encode_issuer,
    encode_role,
    hash_token,
    token_id,
    token_record_name,
)
from tests.support.api.instance_keys import keys_of
from tests.support.api.secured_app import SecuredApp
from tests.support.api.stores import NodeStore
from tests.support.api.users import set_access
from tests.support.security.issuers import FakeIssuer

_ISSUER = FakeIssuer()
_PINNED = {"url": _ISSUER.url, "audiences": ["anchor"], "keys": _ISSUER.key_set}


class CrowdedApp(SecuredApp):
    """Has ``count`` users, tokens, roles, issuers, blocked names, sessions, locks, jobs and more.

    All users hold the role ``common``. The user ``fleet`` has ``count`` further tokens, and the
    lock ``queue`` as many contenders.
    """

    def __init__(self, store: NodeStore, count: int) -> None:
        super().__init__(store)
        self.etcd = EtcdService(self.authorized_store, 60.0, user_admin=self.user_admin)
        for numbers in batched(range(count), 500, strict=False):
            set_access(store, *(each for number in numbers for each in _records(number).items()))
            store.commit(*(each for number in numbers for each in _commands(number)))
        set_access(store, (ROLE + b"common", encode_role(Permissions())))

    def fetch(self, method: str, path: str, body: object = None) -> object:
        """Send a request as the administrator, which must succeed. Return the response."""
        response = self.request("admin", method, path, "" if body is None else json.dumps(body))
        assert response.status_code < 300, response.text
        return response

    def call(self, name: str, request: object) -> object:
        """Call a method of etcd's API as the administrator."""
        current_caller.set(self.authorizer.access.caller(b"admin"))
        if name == "snapshot":
            return self.etcd.snapshot(iter([request]), lambda _response: None)
        return getattr(self.etcd, name)(request)


def _records(number: int) -> dict[bytes, bytes]:
    name, now = f"u{number}", int(time.time())
    own = (prefix_range(f"app/{name}/".encode()),)
    token = Token(name, now, now + 86_400, "a label", BY_ANYBODY)  # ``doctor`` reports it twice
    issuer = Issuer(name, _ISSUER.url, ["anchor"], "sub", pinned_keys=_ISSUER.key_set["keys"])
    return {
        USER + name.encode(): User(Permissions(own, own), ("common", name)).encode(),
        USER + b"fleet": User().encode(),
        ROLE + name.encode(): encode_role(Permissions(own)),
        token_record_name(hash_token(name.encode())): token.encode(),
        token_record_name(hash_token(b"f%d" % number)): replace(token, user="fleet").encode(),
        ISSUER + name.encode(): encode_issuer(issuer),
        BLOCKED + f"u0:{name}".encode(): b"{}",
    }


def _commands(number: int) -> list[bytes]:
    commands = []
    for session, lock in ((2 * number + 1, b"locks/%d" % number), (2 * number + 2, b"queue")):
        lifetime = Lifetime(session=session_id(session, 1))
        commands += [
            encode_command(OpenSession(3_600_000, 1, 1 << 20, session, b"admin")),
            encode_command(Write(b"%b/%016x" % (lock, session), b"host", lifetime=lifetime)),
        ]
    now_ms = int(1000 * time.time())
    job = Record(now_ms, "a process", "@every 60s", ((now_ms, now_ms),), Progress())
    keys = keys_of(f"s{number % 100}", f"host{number}:80", "healthy")
    keys[f"jobs/{number}.ticks"] = job.encode()
    return commands + [encode_put(key.encode(), value.encode()) for key, value in keys.items()]


def _http(method: str, path: str, body: object = None) -> tuple[str, Callable[..., object]]:
    return f"{method} {path}", lambda app: app.fetch(method, path, body)


def _etcd(name: str, request: object) -> tuple[str, Callable[..., object]]:
    return name, lambda app: app.call(name, request)


_LOGIN = {"name": "new", "password": "pw"}
_KEY = pb.Permission(key=b"k")
_READ_PATHS = """
    /users /users?usage=true /users/fleet /whoami /issuers /sessions /locks /locks?prefix=queue
    /locks/holders?name=queue /jobs /services /services/states /rollouts /du /top /slow /status
    /metrics /cluster /applications /doctor /members /leader /witness /snapshot
"""
REQUESTS: dict[str, Callable[[CrowdedApp], object]] = dict(
    [
        *(_http("GET", path) for path in _READ_PATHS.split()),
        _http("POST", "/users/u1", {"grant": {"state": True}}),
        _http("POST", "/users/u1/tokens"),
        _http("DELETE", f"/tokens/{token_id(hash_token(b'u1'))}"),
        _http("DELETE", "/users/u1"),
        _http("DELETE", "/users/u0:u1/block"),
        _http("PUT", "/issuers/corp", _PINNED),
        _http("DELETE", "/issuers/corp"),
        _etcd("lease_leases", pb.LeaseLeasesRequest()),
        _etcd("snapshot", pb.SnapshotRequest()),
        _etcd("hash", pb.HashRequest()),
        _etcd("alarm", pb.AlarmRequest()),
        _etcd("auth_status", pb.AuthStatusRequest()),
        _etcd("auth_enable", pb.AuthEnableRequest()),
        _etcd("user_add", pb.AuthUserAddRequest(name="new")),
        _etcd("user_change_password", pb.AuthUserChangePasswordRequest(**_LOGIN)),
        _etcd("authenticate", pb.AuthenticateRequest(**_LOGIN)),
        _etcd("user_get", pb.AuthUserGetRequest(name="new")),
        _etcd("user_list", pb.AuthUserListRequest()),
        _etcd("role_add", pb.AuthRoleAddRequest(name="new")),
        _etcd("role_grant_permission", pb.AuthRoleGrantPermissionRequest(name="new", perm=_KEY)),
        _etcd("role_get", pb.AuthRoleGetRequest(role="new")),
        _etcd("role_list", pb.AuthRoleListRequest()),
        _etcd("role_revoke_permission", pb.AuthRoleRevokePermissionRequest(role="new", key=b"k")),
        _etcd("user_grant_role", pb.AuthUserGrantRoleRequest(user="new", role="new")),
        _etcd("user_revoke_role", pb.AuthUserRevokeRoleRequest(name="new", role="new")),
        _etcd("role_delete", pb.AuthRoleDeleteRequest(role="common")),
        _etcd("user_delete", pb.AuthUserDeleteRequest(name="fleet")),
    ]
)
"""The requests, which succeed if they are sent once and in this order."""
