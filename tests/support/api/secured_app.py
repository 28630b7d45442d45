"""An application with users of several kinds, and a table of which may use each route."""

from __future__ import annotations

import json

from falcon.testing import Result, TestClient

from anchor.api.app import create_app
from anchor.api.limits import Limits
from anchor.api.store import with_authorization
from anchor.fsm import encode_put
from anchor.security.access_policy import NO_CALLER, Policy, current_caller
from anchor.security.permissions import Permissions, prefix_range, single_key_range
from anchor.security.users import AUTH_ENABLED, USER, User, hash_token, token_id
from tests.support.api.stores import NodeStore
from tests.support.api.users import add_user, set_access, user_records

USERS = {
    "reader": Permissions((prefix_range(b"app/"),)),
    "outsider": Permissions((prefix_range(b"other/"),), (prefix_range(b"other/"),)),
    "writer": Permissions((prefix_range(b"app/"),), (prefix_range(b"app/"),)),
    "one": Permissions((single_key_range(b"app/k"),)),
    "sender": Permissions((), (prefix_range(b"app/"),)),
    "monitor": Permissions(sees_state=True),
    "compactor": Permissions(compacts=True),
    "admin": Permissions(administers=True),
}


AFTER_AUTH_ENABLE = Policy(is_secure=False)
IN_BOTH_MODES = {"params": [Policy(), AFTER_AUTH_ENABLE], "ids": ["secure", "auth-enable"]}
"""The arguments of a fixture whose ``request.param`` is the policy of a ``SecuredApp``."""


class SecuredApp:
    """An application with authorization and a test client. Each user's token is its name."""

    def __init__(
        self, store: NodeStore, policy: Policy | None = None, audited: tuple[bytes, ...] = ()
    ) -> None:
        self.store = store
        store.commit(encode_put(b"app/k", b"v"))
        set_access(store, *(each for user in USERS.items() for each in user_records(*user)))
        if policy is AFTER_AUTH_ENABLE:
            root = User(roles=("root",), password="none$matches")  # noqa: S106 - no password
            set_access(store, (USER + b"root", root.encode()), (AUTH_ENABLED, b"{}"))
        self.authorized_store = with_authorization(
            self.store, policy or Policy(), 1.0, None, audited
        )
        self.client = TestClient(create_app(self.authorized_store, Limits(request_timeout=60.0)))
        self.authorizer, self.user_admin = (
            self.authorized_store.authorizer,
            self.authorized_store.user_admin,
        )

    def set_access(self, name: bytes, record: bytes) -> None:
        """Write one access record."""
        set_access(self.store, (name, record))

    def add_user(self, name: str, permissions: Permissions) -> None:
        """Create a user with these permissions and a token."""
        add_user(self.store, name, permissions)

    def grant(self, name: str, permissions: Permissions) -> None:
        """Replace a user's permissions."""
        self.set_access(USER + name.encode(), User(permissions).encode())

    def request(
        self, user: str | None, method: str, path: str, body: str = "", **extra_headers: str
    ) -> Result:
        """Send a request as a user, or without a token if ``user`` is None."""
        current_caller.set(NO_CALLER)
        headers = {"Authorization": f"Bearer {user}"} if user is not None else {}
        headers |= {name.replace("_", "-"): value for name, value in extra_headers.items()}
        return self.client.simulate_request(
            method, path, body=body, headers=headers, extras={"RAW_URI": path}
        )


NDJSON_HEADERS = {"Content_Type": "application/x-ndjson"}
PUT = [{"put": "app/k", "value": "w"}]
TXN = json.dumps({"if": [{"key": "app/k", "version": 1}], "then": PUT})

# The users that may use each route. All others are denied.
EVERYBODY = {None, "unknown", *USERS}
KNOWN = set(USERS)
READERS = {"reader", "writer", "admin"}
WRITERS = {"writer", "admin"}
SENDERS = {*WRITERS, "sender"}  # write-only users must learn nothing about existing keys
STATE = {"monitor", "admin"}
ADMINS = {"admin"}
TABLE: list[tuple[str, str, str, dict[str, str], set[str | None]]] = [
    ("GET", "/", "", {}, {*KNOWN}),
    ("GET", "/kv/app/k", "", {}, {*READERS, "one"}),
    ("HEAD", "/kv/app/k", "", {}, {*READERS, "one"}),
    ("GET", "/kv/app/k?revision=2", "", {}, {*READERS, "one"}),
    ("GET", "/kv/app/k?wait=0.01s", "", {}, {*READERS, "one"}),
    ("PUT", "/kv/app/k", "x", {}, {*SENDERS}),
    ("PUT", "/kv/app/k?ttl=9s", "x", {}, {*SENDERS}),
    ("PUT", "/kv/app/k", "x", {"If_None_Match": "*"}, {*WRITERS}),
    ("PUT", "/kv/app/k", "x", {"If_None_Match": "*", "Idempotency_Key": "1"}, {*WRITERS}),
    ("PUT", "/kv/app/k?ttl=9s", "x", {"If_Match": "*"}, {*WRITERS}),
    ("POST", "/kv/app/k", "x", {}, {*SENDERS}),
    ("POST", "/kv/app/k", "x", {"If_Match": '"1"'}, {*WRITERS}),
    ("DELETE", "/kv/app/none", "", {}, {*SENDERS}),
    ("DELETE", "/kv/app/none", "", {"If_Match": "*"}, {*WRITERS}),
    ("GET", "/kv?prefix=app/", "", {}, {*READERS}),
    ("GET", "/kv", "", {}, {*ADMINS}),
    ("GET", "/kv?contains=app/", "", {}, {*ADMINS}),
    ("GET", "/kv?readable=true", "", {}, {*KNOWN}),
    ("GET", "/kv?prefix=app/", "", {"Accept": "application/x-ndjson"}, {*READERS}),
    ("POST", "/kv", '{"key":"app/k","value":"x"}\n', NDJSON_HEADERS, {*SENDERS}),
    ("DELETE", "/kv?prefix=app/none", "", {}, {*SENDERS}),
    ("GET", "/services", "", {}, {*KNOWN}),
    ("POST", "/syntax", '{"key":"a.json","value":"1"}', {}, {*KNOWN}),
    ("GET", "/services/states", "", {}, {*KNOWN}),
    ("GET", "/jobs?prefix=app/", "", {}, {*READERS}),
    ("GET", "/jobs", "", {}, {*ADMINS}),
    ("GET", "/rollouts?name=app", "", {}, {*KNOWN}),
    ("GET", "/locks?prefix=app/", "", {}, {*READERS}),
    ("GET", "/locks/holders?name=app/l", "", {}, {*READERS}),
    ("HEAD", "/locks/wait?key=app/l/1", "", {}, {*READERS}),
    ("GET", "/locks", "", {}, {*ADMINS}),
    ("HEAD", "/watch?prefix=app/", "", {}, {*READERS}),
    ("HEAD", "/watch?prefix=app/&since=2", "", {}, {*READERS}),
    ("HEAD", "/watch", "", {}, {*ADMINS}),
    ("GET", "/kv/app/k?at=2", "", {}, {*READERS, "one"}),
    ("GET", "/kv?prefix=app/&at=2", "", {}, {*READERS}),
    ("GET", "/history?key=app/k", "", {}, {*READERS, "one"}),
    ("GET", "/history?prefix=app/", "", {}, {*READERS}),
    ("GET", "/history", "", {}, {*ADMINS}),
    ("GET", "/history?readable=true", "", {}, {*KNOWN}),
    ("GET", "/diff?key=app/k&from=1", "", {}, {*READERS, "one"}),
    ("GET", "/diff?prefix=app/&from=1", "", {}, {*READERS}),
    ("GET", "/diff?from=1", "", {}, {*ADMINS}),
    ("GET", "/diff?from=1&readable=true", "", {}, {*KNOWN}),
    ("GET", "/revision", "", {}, {*KNOWN}),
    ("GET", "/du", "", {}, {*KNOWN}),
    ("POST", "/txn", TXN, {}, {*WRITERS}),
    ("POST", "/txn", json.dumps({"then": PUT}), {}, {*SENDERS}),
    ("POST", "/compact", '{"revision":2}', {}, {*ADMINS, "compactor"}),
    ("POST", "/erase", '{"index":1}', {}, {*ADMINS}),
    ("GET", "/status", "", {}, {*STATE}),
    ("GET", "/cluster", "", {}, {*STATE}),
    ("GET", "/applications", "", {}, {*STATE}),
    ("GET", "/doctor", "", {}, {*STATE}),
    ("GET", "/slow", "", {}, {*STATE}),
    ("POST", "/bench", '{"prefix":"app/","dry_run":true}', {}, {*SENDERS}),
    ("GET", "/whoami", "", {}, {*KNOWN, None}),
    ("POST", "/logout", "", {}, {*KNOWN}),
    ("GET", "/events", "", {}, {*STATE}),
    ("GET", "/metrics", "", {}, {*STATE}),
    ("POST", "/join", '{"id":"a","addr":"h:1"}', {}, {*ADMINS}),
    ("POST", "/remove", '{"id":"a"}', {}, {*ADMINS}),
    ("GET", "/members", "", {}, {*KNOWN}),
    ("POST", "/members", '[{"id":"a","addr":"h:1"}]', {}, {*ADMINS}),
    ("POST", "/members/a/promote", "", {}, {*ADMINS}),
    ("GET", "/leader", "", {}, {*KNOWN}),
    ("GET", "/top?prefix=app/&seconds=10&limit=5", "", {}, {*KNOWN}),
    ("POST", "/leader", "", {}, {*ADMINS}),
    ("GET", "/witness", "", {}, {*STATE}),
    ("PUT", "/witness", '{"location":"/w"}', {}, {*ADMINS}),
    ("DELETE", "/witness", "", {}, {*ADMINS}),
    ("POST", "/witness/reset", "", {}, {*ADMINS}),
    ("POST", "/backup/confirm", "", {}, {*ADMINS}),
    ("GET", "/snapshot", "", {}, {*ADMINS}),
    ("GET", "/sessions", "", {}, {*KNOWN}),
    ("POST", "/sessions", "", {}, {*KNOWN}),
    ("POST", f"/sessions/{'0' * 15}1{'0' * 16}/keepalive", "", {}, {*KNOWN}),
    ("DELETE", f"/sessions/{'0' * 15}1{'0' * 16}", "", {}, {*KNOWN}),
    ("GET", "/users", "", {}, {*ADMINS}),
    ("GET", "/users/reader", "", {}, {*ADMINS}),
    ("POST", "/users/reader", "{}", {}, {*ADMINS}),
    ("DELETE", "/users/one/block", "", {}, {*ADMINS}),
    ("DELETE", "/users/one", "", {}, {*ADMINS}),
    ("POST", "/users/new/tokens", "", {}, {*ADMINS}),
    ("DELETE", f"/tokens/{token_id(hash_token(b'one'))}", "", {}, {*ADMINS}),
    ("GET", "/issuers", "", {}, {*ADMINS}),
    ("PUT", "/issuers/corp", "{}", {}, {*ADMINS}),
    ("DELETE", "/issuers/corp", "", {}, {*ADMINS}),
    ("GET", "/livez", "", {}, {*EVERYBODY}),
    ("GET", "/readyz", "", {}, {*EVERYBODY}),
    ("GET", "/livez/process", "", {}, {*EVERYBODY}),
    ("GET", "/readyz/leader", "", {}, {*EVERYBODY}),
    ("GET", "/health", "", {}, {*EVERYBODY}),
    ("GET", "/openapi.json", "", {}, {*EVERYBODY}),
    ("GET", "/version", "", {}, {*EVERYBODY}),
    ("GET", "/ui", "", {}, {*EVERYBODY}),
    ("GET", "/ui/", "", {}, {*EVERYBODY}),
    ("GET", "/ui/main.js", "", {}, {*EVERYBODY}),
    ("POST", "/v3/kv/range", '{"key":"YXBwL2s="}', {}, {*READERS, "one"}),
    ("POST", "/v3/kv/compaction", '{"revision":2}', {}, {*ADMINS, "compactor"}),
    ("POST", "/v3beta/kv/put", '{"key":"YXBwL2s="}', {}, {*SENDERS}),
]
"""The method, target, body and headers of a request, and the users that may send it."""


def denial_status(user: str | None, path: str) -> int:
    """Return the status with which this user is denied on this path."""
    if user in USERS:
        return 403
    return 400 if user is None and path.startswith("/v3") else 401  # as etcd does
