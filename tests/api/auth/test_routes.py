"""Authorization of every HTTP route for every kind of caller."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import get_args

import pytest

from anchor.api.app import AuthorizedStream, create_app
from anchor.api.http.fast_parser import parse_head
from anchor.etcd.gateway.paths import PATHS
from anchor.fsm import (
    BumpRevision,
    CloseSession,
    Command,
    Compact,
    KeepAlive,
    OpenSession,
    SetAccess,
    Transaction,
    Write,
    encode_command,
)
from anchor.node.monitoring.health import Check
from anchor.replica.errors import Forbidden, WrongCluster
from anchor.security.access_policy import (
    CALL_REQUIREMENTS,
    NO_CALLER,
    Policy,
    Requirement,
    current_caller,
)
from anchor.security.permissions import ALL_KEYS, Permissions, prefix_range
from anchor.security.users import OPEN, hash_token, token_record_name
from tests.api.auth.support import router_of, routes
from tests.support.api.secured_app import (
    EVERYBODY,
    IN_BOTH_MODES,
    NDJSON_HEADERS,
    TABLE,
    USERS,
    SecuredApp,
    denial_status,
)
from tests.support.api.stores import NodeStore


@pytest.fixture(**IN_BOTH_MODES)
def app(store: NodeStore, request: pytest.FixtureRequest) -> Iterator[SecuredApp]:
    """Return an application that requires a token."""
    yield SecuredApp(store, request.param)
    current_caller.set(NO_CALLER)


def test_every_route_has_a_requirement(app: SecuredApp) -> None:
    """A route without one is denied, even to an administrator."""
    endpoints = router_of(app).endpoints
    existing = {(route, method) for route, methods in routes(app).items() for method in methods}
    declared = {
        (route, method)
        for route, endpoint in endpoints.items()
        for method, requirement in endpoint.requirements.items()
        if isinstance(requirement, Requirement)
    }
    assert declared == existing
    del endpoints["/status"].requirements["GET"]
    assert app.request("admin", "GET", "/status").status_code == 403


def test_fast_path_routes_require_only_authentication(app: SecuredApp) -> None:
    """The dispatcher checks no more than that; the store authorizes the keys."""
    requirements = router_of(app).endpoints["/kv/{key}"].requirements
    assert set(requirements.values()) == {Requirement.AUTHENTICATED}
    fast = []
    for path, call in PATHS.items():
        head = f"POST /v3/{path} HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n\r\n".encode()
        if parse_head(head, 0) is not None:
            fast.append(call.name)
    assert sorted(fast) == ["delete_range", "put", "range", "txn"]
    assert {CALL_REQUIREMENTS[name] for name in fast} == {Requirement.AUTHENTICATED}


def test_no_app_starts_whose_fast_path_would_skip_a_requirement(app, monkeypatch) -> None:
    monkeypatch.setattr("anchor.api.routes._USER", Requirement.STATE)
    with pytest.raises(ValueError, match=r"/kv/\{key\} has the requirement Requirement.STATE"):
        create_app(app.authorized_store)
    monkeypatch.setitem(CALL_REQUIREMENTS, "delete_range", Requirement.ADMINISTRATION)
    with pytest.raises(ValueError, match="/v3/kv/deleterange has the requirement"):
        create_app(app.authorized_store)


def test_other_commands_require_an_administrator(app: SecuredApp) -> None:
    """Permission for all keys is not enough."""
    user_commands = {Write, Transaction, OpenSession, KeepAlive, CloseSession}
    others = (Compact(1), SetAccess(0, ()), BumpRevision(1))
    assert user_commands | {type(each) for each in others} == set(get_args(Command))
    app.grant("writer", Permissions((ALL_KEYS,), (ALL_KEYS,), sees_state=True))
    before = app.store.content()
    for command in others:
        app.authorizer.authorize(b"writer", None)
        with pytest.raises(Forbidden):
            app.authorized_store.write(encode_command(command), None, 1.0)
    assert app.store.content() == before


def test_the_caller_table_covers_every_route(app: SecuredApp) -> None:
    router = router_of(app)
    covered = {(router.match(path.encode())[0].path, method) for method, path, *_ in TABLE}
    existing = {
        (route, method)
        for route, methods in routes(app).items()
        for method in methods
        if method != "HEAD"
    }
    untested = {each for each in existing - covered if not each[0].startswith("/v2/")}  # always 501
    assert untested == {("/watch", "GET"), ("/locks/wait", "GET")}  # streams, tested with HEAD


@pytest.mark.costly
@pytest.mark.parametrize(("method", "path", "body", "headers", "allowed"), TABLE)
def test_each_route_admits_exactly_its_callers(
    store: NodeStore,
    method: str,
    path: str,
    body: str,
    headers: dict[str, str],
    allowed: set[str | None],
) -> None:
    """A denied request gets 401 or 403 and changes nothing."""
    app = SecuredApp(store)
    before = app.store.content()
    for user in sorted(EVERYBODY - allowed, key=str):
        response = app.request(user, method, path, body, **headers)
        assert (user, response.status_code) == (user, denial_status(user, path))
        assert app.store.content() == before
    for user in sorted(allowed, key=str):
        response = app.request(user, method, path, body, **headers)
        is_served = response.status_code not in {401, 403} and response.status_code < 500
        assert (user, is_served) == (user, True), response.text


def test_missing_wrong_and_revoked_tokens_get_the_same_response(app: SecuredApp) -> None:
    app.set_access(token_record_name(hash_token(b"reader")), b"")
    responses = [app.request(user, "GET", "/kv/app/k") for user in (None, "wrong", "reader", "")]
    assert len({(each.status_code, each.text, str(each.headers)) for each in responses}) == 1
    assert responses[0].status_code == 401
    assert responses[0].json["code"] == "unauthenticated"
    assert responses[0].headers["www-authenticate"] == "Bearer"
    assert "node1" not in responses[0].text + str(responses[0].headers)


def test_an_unknown_client_gets_a_readiness_warning_without_names(app: SecuredApp) -> None:
    check = Check("voters", True, "node7 is dead", is_warning=True, public_reason="one is dead")
    app.store.admin.health = lambda: [check]
    for user, expected in (("reader", "node7 is dead"), (None, "one is dead")):
        ready = app.request(user, "GET", "/readyz")
        assert (ready.status_code, ready.text, ready.headers["X-Warning"]) == (200, "OK", expected)


def test_an_unknown_client_does_not_learn_why_a_node_is_unready(app: SecuredApp) -> None:
    """The reasons name members. Probes need only the status and the code."""
    app.store.admin.health = lambda: [
        Check("leader", False, "node7 comes and goes"),
        Check("disk", True, "!"),
    ]
    for user, expected in (("reader", "node7 comes and goes"), (None, "leader is not ok")):
        ready = app.request(user, "GET", "/readyz")
        assert (ready.status_code, ready.json["code"]) == (503, "not_ready")
        assert ready.json["detail"] == expected
        assert expected in app.request(user, "GET", "/readyz?verbose").text
    app.store.error = WrongCluster("node7 expects node1 elsewhere")
    assert "node7" in app.request("reader", "GET", "/kv/app/k").text
    for path in ("/kv/app/k", "/status", "/nothing"):
        response = app.request(None, "GET", path)
        assert "node" not in response.text.replace("this node", "") + str(response.headers)


def test_a_denial_names_the_prefix_but_not_its_keys(app: SecuredApp) -> None:
    response = app.request("outsider", "GET", "/kv?prefix=app/")
    assert (response.status_code, response.json["code"]) == (403, "forbidden")
    assert "the prefix app/" in response.json["detail"]
    assert "app/k" not in response.text


CONDITIONAL = [
    ("PUT", "", {"If_None_Match": "*"}),
    ("DELETE", "", {"If_Match": '"7"'}),
    ("PUT", "?ttl=9s", {"If_Match": "*"}),
]


@pytest.mark.parametrize(("method", "query", "fields"), CONDITIONAL)
def test_a_conditional_write_needs_read_permission(
    app: SecuredApp, method: str, query: str, fields: dict[str, str]
) -> None:
    """Its result would reveal the state of the key."""
    before = app.store.content()
    for key in ("app/k", "app/none"):
        response = app.request("sender", method, f"/kv/{key}{query}", "x", **fields)
        assert (response.status_code, "etag" in response.headers) == (403, False)
        denial = f"the user sender has no permission to read the key {key}"
        assert (
            response.json["detail"] == f"{denial}, which its condition requires; nothing was done"
        )
    assert app.store.content() == before


def test_a_write_only_user_does_not_learn_whether_a_key_existed(app: SecuredApp) -> None:
    """A prefix delete reveals only whether keys remain."""
    expected = []
    for key in ("k", "new"):
        body = json.dumps({"then": [{"put": f"app/{key}", "value": "w"}]})
        (result,) = app.request("sender", "POST", "/txn", body).json["results"]
        assert result.pop("put") == f"app/{key}"
        expected.append(result)
        response = app.request("sender", "PUT", f"/kv/app/{key}", "w")
        expected.append({"status": response.status_code, "fields": sorted(response.headers)})
    assert expected[:2] == expected[2:]
    for user, more in (("sender", b"app/"), ("writer", b"app/k")):
        app.authorizer.authorize(user.encode(), None)
        assert app.authorized_store.reads.get_first(b"app/") == more
        assert app.authorized_store.reads.get_first(b"app/none") is None


@pytest.mark.costly
@pytest.mark.parametrize(
    "transaction",
    [
        {"then": [{"put": "app/k", "value": "x"}, {"put": "other/k", "value": "x"}]},
        {"then": [], "else": [{"delete": "other/", "prefix": True}]},
        {"then": [{"get": "other/k"}]},
        {"if": [{"key": "other/k", "value": "guess"}], "then": []},
        {"if": [{"key": "ap", "prefix": True, "version": 0}], "then": []},
    ],
)
def test_every_operation_of_a_transaction_is_authorized(
    app: SecuredApp, transaction: object
) -> None:
    """That includes both branches, and comparisons, which could test a guessed value."""
    before = app.store.content()
    assert app.request("writer", "POST", "/txn", json.dumps(transaction)).status_code == 403
    assert app.store.content() == before


def test_every_line_of_an_import_is_authorized(app: SecuredApp) -> None:
    lines = '{"key":"app/a","value":"x"}\n{"delete":"other/k"}\n'
    response = app.request("writer", "POST", "/kv", lines, **NDJSON_HEADERS)
    assert (response.status_code, response.json["lines_done"]) == (403, 0)
    assert b"app/a" not in app.store.values


def test_closing_a_session_needs_permission_to_delete_its_keys(app: SecuredApp) -> None:
    session = app.request("writer", "POST", "/sessions").json["session"]
    assert app.request("writer", "PUT", f"/kv/app/lock?session={session}", "x").status_code == 200
    assert app.request("outsider", "DELETE", f"/sessions/{session}").status_code == 403
    assert b"app/lock" in app.store.values
    assert app.request("writer", "DELETE", f"/sessions/{session}").status_code == 200


def test_permission_changes_apply_immediately(app: SecuredApp) -> None:
    """Even to a request that is waiting for the latest state."""
    assert app.request("reader", "GET", "/kv/app/k").status_code == 200
    app.grant("reader", Permissions())
    assert app.request("reader", "GET", "/kv/app/k").status_code == 403

    def grant(_key: bytes) -> None:
        app.store.before = lambda _: None
        app.grant("reader", USERS["reader"])

    app.store.before = grant  # while the node catches up with the leader
    assert app.request("reader", "GET", "/kv/app/k").status_code == 200

    def revoke(key: bytes) -> None:
        if key == b"app/k":
            app.store.before = lambda _: None
            app.grant("reader", Permissions())

    app.store.before = revoke
    assert app.request("reader", "GET", "/kv/app/k").status_code == 403


def test_a_read_is_reauthorized_after_another_request_refreshed_its_caller(
    app: SecuredApp,
) -> None:
    """Requests with the same token share one cached caller."""

    def revoke(_key: bytes) -> None:
        app.store.before = lambda _: None
        app.grant("reader", Permissions())
        app.authorizer.access.refresh(current_caller.get())

    app.store.before = revoke
    assert app.request("reader", "GET", "/kv/app/k").status_code == 403


def test_a_transaction_is_authorized_by_one_version_of_the_permissions(app: SecuredApp) -> None:
    """One permission is revoked and another granted while the node catches up."""
    app.grant("writer", Permissions((), (prefix_range(b"app/"),)))

    def change(_key: bytes) -> None:
        app.store.before = lambda _: None
        app.grant("writer", Permissions((), (prefix_range(b"other/"),)))

    app.store.before = change
    puts = [{"put": "app/k", "value": "w"}, {"put": "other/k", "value": "w"}]
    assert app.request("writer", "POST", "/txn", json.dumps({"then": puts})).status_code == 403
    assert b"other/k" not in app.store.values


def test_an_event_stream_ends_when_its_permission_is_revoked(app: SecuredApp) -> None:
    app.authorizer.authorize(b"monitor", None)
    expected = iter(AuthorizedStream(iter([b"1", b"2", b"3"]), app.authorizer))
    assert next(expected) == b"1"
    app.grant("monitor", Permissions())
    assert list(expected) == []


def test_a_permissive_node_admits_anonymous_clients(store: NodeStore) -> None:
    """They cannot create users, and a token that is sent is still checked."""
    app = SecuredApp(store, Policy(is_permissive=True))
    assert app.request(None, "PUT", "/kv/app/k", "x").status_code == 200
    assert app.request(None, "GET", "/status").status_code == 200
    assert app.request(None, "POST", "/users/me/tokens", '{"admin":true}').status_code == 403
    assert app.request("wrong", "GET", "/kv/app/k").status_code == 401
    assert app.request("reader", "PUT", "/kv/app/k", "x").status_code == 403


def test_no_other_member_opens_a_strict_node(store: NodeStore) -> None:
    app = SecuredApp(store)
    app.store.admin.membership.members = lambda: {"members": [{"id": "node1"}, {"id": "node2"}]}
    app.set_access(OPEN + b"node2", b"{}")  # as a permissive member of 0.12.0 writes it
    assert app.request(None, "GET", "/snapshot").status_code == 401
    assert app.request(None, "GET", "/whoami").json["login_required"]
    assert app.request(None, "GET", "/kv/app/k").status_code == 401
