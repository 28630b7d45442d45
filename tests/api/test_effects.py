"""An error of either API says what the request did, also if it fails after a write."""

from __future__ import annotations

import json
from base64 import b64encode
from collections.abc import Callable
from typing import Any

import pytest
from falcon.testing import TestClient

from anchor.api.app import create_app
from anchor.api.kv.bulk_import import ENTRY_LINES
from anchor.api.kv.collection import NDJSON
from anchor.api.limits import Limits
from anchor.etcd.error_mapping import to_etcd_error
from anchor.etcd.errors import Code
from anchor.fsm import MAX_SCANNED_KEYS, encode_put
from anchor.node.requests.request import Txn, WriteAll
from anchor.replica import errors
from anchor.security.permissions import NO_PERMISSIONS
from tests.support.api.secured_app import IN_BOTH_MODES, SecuredApp
from tests.support.api.stores import NodeStore
from tests.support.api.users import as_plain_node


def encoded(text: str) -> str:
    return b64encode(text.encode()).decode()


PUT = {"request_put": {"key": encoded("app/new")}}
EMPTY = {"key": encoded("app/b"), "range_end": encoded("app/a")}


@pytest.fixture(**IN_BOTH_MODES)
def app(store: NodeStore, request: pytest.FixtureRequest) -> SecuredApp:
    return SecuredApp(store, request.param)


def after_each(store: NodeStore, kind: type, action: Callable[[], object]) -> None:
    """Run an action whenever the node has applied a request of this kind."""
    execute = store.execute

    def execute_and_act(request: Any) -> object:
        result = execute(request)
        if isinstance(request, kind):
            action()
        return result

    store.execute = execute_and_act


def import_lines(store: NodeStore, count: int, tail: str = "") -> Any:
    body = "".join(f'{{"key":"{number}","value":""}}\n' for number in range(count)) + tail
    client = TestClient(create_app(as_plain_node(store), Limits(request_timeout=5)))
    return client.simulate_post("/kv", body=body, headers={"Content-Type": NDJSON}).json


@pytest.mark.costly
@pytest.mark.parametrize("operation", ["request_range", "request_delete_range"])
@pytest.mark.parametrize(
    ("user", "start", "status"),
    [("admin", "z", 200), ("writer", "app/b", 200), ("writer", "z", 403)],
)
def test_a_transaction_with_an_empty_range_succeeds_or_writes_nothing(
    app: SecuredApp, operation: str, user: str, start: str, status: int
) -> None:
    body = json.dumps({"success": [PUT, {operation: {**EMPTY, "key": encoded(start)}}]})
    for _ in range(2):  # the second time with cached permissions
        assert app.request(user, "POST", "/v3/kv/txn", body).status_code == status
    assert (b"app/new" in app.store.values) == (status == 200)


def test_a_permission_that_is_revoked_after_the_write_is_not_a_denial(app: SecuredApp) -> None:
    after_each(app.store, Txn, lambda: app.grant("writer", NO_PERMISSIONS))
    body = json.dumps({"success": [PUT, {"request_range": {"key": encoded("app/k")}}]})
    response = app.request("writer", "POST", "/v3/kv/txn", body)
    assert b"app/new" in app.store.values
    assert response.status_code == 503
    assert response.json["message"].endswith("; the write was applied")


def test_an_http_transaction_whose_results_are_denied_says_that_it_was_applied(
    app: SecuredApp,
) -> None:
    after_each(app.store, Txn, lambda: app.grant("writer", NO_PERMISSIONS))
    body = json.dumps({"then": [{"put": "app/new", "value": ""}, {"get": "app/k"}]})
    problem = app.request("writer", "POST", "/txn", body).json
    assert b"app/new" in app.store.values
    assert (problem["code"], problem["effect"]) == ("sequence_forgotten", "applied")
    assert "nothing" not in problem["detail"]


@pytest.mark.system
def test_a_large_delete_that_is_denied_halfway_says_so(store: NodeStore) -> None:
    app = SecuredApp(store)
    store.commit(*(encode_put(b"app/%d" % number, b"") for number in range(MAX_SCANNED_KEYS + 1)))
    revision = store.state.revision
    after_each(
        store, Txn, lambda: store.state.revision > revision and app.grant("writer", NO_PERMISSIONS)
    )
    body = json.dumps({"key": encoded("app/"), "range_end": encoded("app0")})
    response = app.request("writer", "POST", "/v3/kv/deleterange", body)
    assert 0 < len(store.values) < MAX_SCANNED_KEYS
    assert response.json["message"].endswith("; part of the request was applied")


@pytest.mark.parametrize(
    ("applied", "effect", "phrase"),
    [(0, "none", "nothing was done"), (ENTRY_LINES, "partial", "part of the request was applied")],
)
def test_an_import_that_a_shutdown_interrupts(
    store: NodeStore, monkeypatch: pytest.MonkeyPatch, applied: int, effect: str, phrase: str
) -> None:
    def begin_shutdown() -> None:
        monkeypatch.setattr(store.node.loop, "is_stopping", True)

    after_each(store, WriteAll, begin_shutdown)
    if not applied:
        begin_shutdown()
    problem = import_lines(store, 2 * ENTRY_LINES)
    monkeypatch.undo()
    assert (problem["effect"], problem["lines_done"]) == (effect, applied)
    assert problem["detail"] == f"the node is stopping; {phrase}"
    assert len(store.values) == applied


def test_an_import_with_an_invalid_line_is_partial(store: NodeStore) -> None:
    problem = import_lines(store, 2, "?\n")
    assert (problem["effect"], problem["lines_done"], problem["line"]) == ("partial", 2, 3)


@pytest.mark.parametrize("error", [errors.CommitUnknown, errors.NodeError])
def test_an_invalid_line_does_not_hide_that_earlier_lines_are_in_doubt(
    store: NodeStore, error: type[errors.NodeError]
) -> None:
    store.error = error("why")
    problem = import_lines(store, 2, "?\n")
    assert (problem["code"], problem["effect"]) == (error.code, "unknown")
    assert problem["lines_unknown"] == 2


def test_a_subclass_gets_the_etcd_error_of_its_base() -> None:
    assert to_etcd_error(errors.ForeignSession("")).text == "etcdserver: permission denied"
    assert to_etcd_error(errors.CorruptAlarm("")).text == "etcdserver: corrupt cluster"
    assert to_etcd_error(errors.ChangeTimeout("")).text == "etcdserver: request timed out"


def test_both_apis_say_what_holds_back_writes_in_an_old_cluster(store: NodeStore) -> None:
    store.error = error = errors.UpgradeInProgress()
    error.args = ("upgrade node2",)
    response = TestClient(create_app(as_plain_node(store))).simulate_put("/kv/a", body="1")
    assert (response.status_code, response.headers["retry-after"]) == (503, "1")
    assert (response.json["code"], response.json["effect"]) == ("upgrade_in_progress", "none")
    assert response.json["detail"].startswith("upgrade node2")
    mapped = to_etcd_error(error)
    assert (mapped.code, mapped.text) == (Code.UNAVAILABLE, "etcdserver: upgrade node2")
