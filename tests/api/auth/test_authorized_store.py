"""Every operation of the store is authorized by the wrapper."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from dataclasses import fields
from unittest.mock import Mock

import pytest
from falcon.testing import TestClient
from gevent.event import AsyncResult

from anchor.api.app import create_app, etcd_service
from anchor.api.limits import Limits
from anchor.api.store import ApiStore
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.error_mapping import to_etcd_error
from anchor.etcd.errors import Code, EtcdError
from anchor.etcd.services.watch_events import scope_to_authorize
from anchor.fsm import (
    ListQuery,
    Put,
    Range,
    Transaction,
    encode_command,
    encode_put,
)
from anchor.node.consistency import Consistency
from anchor.node.reads.context import ReadContext
from anchor.node.reads.history import HistoryRequest
from anchor.node.reads.queries import Reads
from anchor.node.requests.request import Read, Request, Txn, WriteKey, execute
from anchor.node.store import Admin, NodeState, Store
from anchor.replica.errors import Forbidden, PermissionsChanged
from anchor.security.access_policy import NO_CALLER, current_caller
from anchor.security.identities import CertificateUser
from anchor.security.permissions import NO_PERMISSIONS, Permissions, single_key_range
from anchor.security.users import AUTH_ENABLED
from tests.support.api.secured_app import AFTER_AUTH_ENABLE, IN_BOTH_MODES, USERS, SecuredApp
from tests.support.api.stores import NodeStore

KEY, PREFIX, NEWEST = b"app/k", b"app/", Consistency.LINEARIZABLE
KEY_RANGE = PREFIX, b"app0"


HISTORY = HistoryRequest((KEY_RANGE,))
KEY_OPERATIONS: dict[str, Callable[[ApiStore], object]] = {
    "read": lambda store: store.read(KEY, NEWEST, 1.0),
    "submit": lambda store: execute(store, Read(KEY, NEWEST, 1.0)),
    "read_as_of": lambda store: store.reads.read_as_of(KEY, 1, NEWEST, 1.0),
    "get_as_of": lambda store: store.reads.get_as_of(KEY, 1),
    "last_deletion": lambda store: store.reads.last_deletion(KEY, 1),
    "get_first": lambda store: store.reads.get_first(PREFIX),
    "scan": lambda store: store.reads.scan(KEY_RANGE, 1, ReadContext()),
    "authorize_reads": lambda store: store.reads.authorize_reads(
        Transaction((), (), (Range(KEY),))
    ),
    "keys": lambda store: store.reads.keys(ListQuery(PREFIX), 9, NEWEST, 1.0),
    "locks": lambda store: store.reads.locks(ListQuery(PREFIX), 9, NEWEST, 1.0),
    "lock_queue": lambda store: store.reads.lock_queue(PREFIX + b"l", 1.0).close(),
    "entries": lambda store: store.reads.entries(PREFIX, NEWEST, 1.0),
    "backup": lambda store: store.reads.backup(NEWEST, 1.0),
    "first_key_of_session": lambda store: store.reads.first_key_of_session(bytes(16), KEY),
    "history_changes": lambda store: store.reads.history_changes(HISTORY, NEWEST, 1.0),
    "history_differences": lambda store: store.reads.history_differences(HISTORY, NEWEST, 1.0),
    "defragment": lambda store: store.admin.defragment(),
    "pin_state": lambda store: store.reads.pin_state().close(),
    "erase": lambda store: store.admin.erase(log_index=1),
    "write": lambda store: store.write(encode_put(KEY, b"x"), KEY, 1.0),
    "write_all": lambda store: store.write_all([encode_put(KEY, b"x")], 1.0),
    "transact": lambda store: store.transact(
        encode_command(Transaction((), (Put(KEY, b"x"),))), frozenset({KEY}), 1.0
    ),
}
"""A call of each method that accesses keys, all under ``app/``."""

AUTHORIZED_ELSEWHERE = {
    "may_read_range",  # tests/etcd/services/test_txn_calls.py
    "read_few",  # likewise
    "may_read",  # returns no data
    "keys_of_session",  # by the session's keys
    "measure_usage",  # counts only the keys that the caller may read
    "readable_ranges",  # tests/api/kv/test_services.py
    "replaced_at",  # see below
    "sessions_from",  # by owner
    "watches",  # has its own wrapper
    # These are authorized per route.
    "change_witness",
    "events",
    "inspection",
    "limits",
    "load_meter",
    "metrics",
    "health",
    "membership",
    "members_out_of_space",
    "activated_alarms",
    "status",
}
UNRESTRICTED = {"resolve_point", "sessions", "stop"}
UNRESTRICTED_STATE = {
    "access_change_callbacks",
    "access_records",
    "applied_index",
    "can_read",
    "cluster_id",
    "compacted",
    "election_timeout_seconds",
    "leader_id",
    "member_id",
    "revision",
    "seconds_left",
    "session",
    "session_use",
    "session_revisions",  # returned only after an authorized renewal of that session
    "term",
    "would_compact",
}
ONLY_FOR_THE_NODE = {"close"}


@pytest.fixture(**IN_BOTH_MODES)
def app(store: NodeStore, request) -> Iterator[SecuredApp]:
    yield SecuredApp(store, request.param)
    current_caller.set(NO_CALLER)


def public(names) -> set[str]:
    return {name for name in names if not name.startswith("_")}


def test_every_store_method_is_classified() -> None:
    """Otherwise a new method could be added without authorization."""
    members = public([*dir(Store), *dir(Reads)]) | {f.name for f in fields(Store) + fields(Admin)}
    members -= {"reads", "admin", "state", *ONLY_FOR_THE_NODE}
    assert members == KEY_OPERATIONS.keys() | AUTHORIZED_ELSEWHERE | UNRESTRICTED


def test_the_state_has_only_members_that_need_no_authorization() -> None:
    assert public(dir(NodeState(Mock(), Mock(), Mock(), Mock()))) == UNRESTRICTED_STATE


def test_the_wrappers_inherit_nothing_and_cover_every_read(app: SecuredApp) -> None:
    store = app.authorized_store
    assert type(store.reads).__bases__ == type(store.watches).__bases__ == (object,)
    assert public(dir(store.reads)) == public(dir(Reads)) - ONLY_FOR_THE_NODE


@pytest.mark.costly
@pytest.mark.parametrize("name", KEY_OPERATIONS)
def test_every_key_operation_is_denied_without_permission(app: SecuredApp, name: str) -> None:
    before = app.store.content()
    app.authorizer.authorize(b"outsider", None)
    with pytest.raises(Forbidden):
        KEY_OPERATIONS[name](app.authorized_store)
    assert app.store.content() == before
    app.authorizer.authorize(b"admin", None)
    KEY_OPERATIONS[name](app.authorized_store)


@pytest.mark.costly
@pytest.mark.parametrize(
    "request_", [Read(KEY, NEWEST, 1.0), WriteKey(encode_put(KEY, b"x"), KEY, 1.0)]
)
@pytest.mark.parametrize(("token", "current"), [(b"outsider", b"admin"), (b"admin", b"outsider")])
def test_submit_as_ignores_the_current_caller(app, request_, token, current) -> None:
    app.authorizer.authorize(current, None)
    before, done = current_caller.get(), AsyncResult()

    def on_done(outcome):
        done.set((current_caller.get().token, isinstance(outcome, Forbidden)))

    assert not app.authorized_store.submit_as(b"unknown", None, "", request_, on_done)
    assert app.authorized_store.submit_as(token, None, "", request_, on_done)
    assert done.get(timeout=30) == (token, token == b"outsider")
    assert current_caller.get() is before


def test_previous_values_need_read_permission(app: SecuredApp) -> None:
    """A write-only user still sees which key changed."""
    app.authorizer.authorize(b"sender", None)
    app.authorized_store.write(encode_put(KEY, b"new"), KEY, 1.0)
    assert app.authorized_store.reads.replaced_at(app.store.state.revision) == [(KEY, None)]
    app.authorizer.authorize(b"reader", None)
    ((_, before),) = app.authorized_store.reads.replaced_at(app.store.state.revision)
    assert before


def test_a_deletion_returns_previous_values_only_if_the_whole_range_is_readable(app) -> None:
    app.grant("sender", Permissions((single_key_range(PREFIX),), (KEY_RANGE,)))
    app.authorizer.authorize(b"sender", None)
    etcd = etcd_service(app.authorized_store, Limits(request_timeout=60.0))
    with pytest.raises(EtcdError, match="permission denied"):
        etcd.delete_range(pb.DeleteRangeRequest(key=PREFIX, range_end=b"app0", prev_kv=True))
    assert KEY in app.store.values


def test_a_certificate_does_not_get_the_permissions_of_the_previous_one(app: SecuredApp) -> None:
    """Neither request has a token by which the callers would differ."""
    app.authorizer.authorize(None, CertificateUser("reader", 1))
    assert app.authorized_store.read(KEY, NEWEST, 1.0) is not None
    app.authorizer.authorize(None, CertificateUser("outsider", 1))
    with pytest.raises(Forbidden):
        app.authorized_store.read(KEY, NEWEST, 1.0)


# ----------------------------------------------------------------- revoked permissions


@pytest.mark.parametrize("name", ["read", "write", "write_all", "transact"])
def test_a_revocation_applies_to_a_caller_that_is_already_authenticated(app, name: str) -> None:
    """For example, the body of its request was still arriving."""
    app.authorizer.authorize(b"writer", None)
    app.grant("writer", NO_PERMISSIONS)
    with pytest.raises(Forbidden):
        KEY_OPERATIONS[name](app.authorized_store)
    assert app.store.values[KEY].value == b"v"


@pytest.mark.parametrize("name", ["read_as_of", "entries", "backup", "keys", "locks"])
def test_a_revocation_applies_to_a_read_that_waits_for_it(app: SecuredApp, name: str) -> None:
    """A lagging node applies the revocation only while the read waits for the latest state."""

    def revoke(_key: bytes) -> None:
        app.store.before = lambda _key: None
        app.grant("admin", NO_PERMISSIONS)

    app.authorizer.authorize(b"admin", None)
    app.store.before = revoke
    with pytest.raises(Forbidden):
        KEY_OPERATIONS[name](app.authorized_store)
    assert not app.store.node.store.reads._backups._open, "a denied download keeps its slot"


@pytest.mark.parametrize("app", [AFTER_AUTH_ENABLE], indirect=True)
def test_a_watch_that_began_while_authentication_was_disabled_is_checked_later(app) -> None:
    """The same stream has an older watch, and its user's permissions never change."""
    allowed, forbidden, watches = Mock(), Mock(), app.authorized_store.watches
    app.authorizer.authorize(b"reader", None)
    assert watches.subscribe(allowed, *scope_to_authorize(KEY, b""), watches.revision)
    app.set_access(AUTH_ENABLED, b"")
    assert watches.subscribe(forbidden, *scope_to_authorize(b"other/k", b""), watches.revision)
    app.set_access(AUTH_ENABLED, b"{}")
    allowed.cancel.assert_not_called()
    forbidden.cancel.assert_called_once()


@pytest.fixture
def revoking_app(app: SecuredApp) -> SecuredApp:
    """Return an application whose writer loses all permissions right after each transaction."""
    perform = app.store.execute

    def transact_and_revoke(request: Request) -> object:
        result = perform(request)
        if isinstance(request, Txn):
            app.grant("writer", NO_PERMISSIONS)
        return result

    authorize_reads = app.authorized_store.reads.authorize_reads

    def authorize_and_revoke(transaction: Transaction) -> None:
        authorize_reads(transaction)
        app.grant("writer", NO_PERMISSIONS)

    app.authorized_store.reads.authorize_reads = authorize_and_revoke
    app.store.execute = transact_and_revoke
    return app


def test_an_applied_transaction_is_not_reported_as_denied_after_a_revocation(
    revoking_app: SecuredApp,
) -> None:
    """The client would retry it. A read-only transaction is reported as denied."""
    for operations, expected in (
        ([{"put": "app/k", "value": "new"}, {"get": "app/k"}], (409, "sequence_forgotten")),
        ([{"get": "app/k"}], (403, "forbidden")),
    ):
        revoking_app.grant("writer", USERS["writer"])
        response = revoking_app.request("writer", "POST", "/txn", json.dumps({"then": operations}))
        assert (response.status_code, response.json["code"]) == expected
        assert revoking_app.store.values[KEY].value == b"new"


@pytest.mark.system
@pytest.mark.parametrize(("method", "path"), [("PUT", "/kv/app/k"), ("DELETE", "/kv?prefix=app/")])
def test_a_write_times_out_if_permissions_keep_changing(
    app: SecuredApp, method: str, path: str
) -> None:
    """On a slow link, the leader may have newer permissions at every attempt."""
    perform = app.store.execute

    def reject(request: Request) -> object:
        if isinstance(request, Read):
            return perform(request)
        raise PermissionsChanged("rights have changed meanwhile; nothing was written")

    app.store.execute = reject
    app.client = TestClient(create_app(app.authorized_store, Limits(request_timeout=1.0)))
    response = app.request("writer", method, path)
    assert (response.status_code, response.json["code"]) == (503, "rights_changed")
    # This is the gRPC code for "not applied".
    assert to_etcd_error(PermissionsChanged("")).code is Code.RESOURCE_EXHAUSTED


def test_a_prefix_delete_reports_its_count_after_a_revocation(revoking_app: SecuredApp) -> None:
    """It also reports that keys may remain. The next request is denied."""
    response = revoking_app.request("writer", "DELETE", "/kv?prefix=app/")
    assert (response.json["deleted"], response.json["next"]) == (1, "app/")
    assert revoking_app.request("writer", "DELETE", "/kv?prefix=app/").status_code == 403


def test_an_applied_etcd_transaction_is_not_reported_as_denied_after_a_revocation(
    revoking_app: SecuredApp,
) -> None:
    """Some clients would log in again and resend it."""
    etcd = etcd_service(revoking_app.authorized_store, Limits(request_timeout=60.0))
    read = pb.RequestOp(request_range=pb.RangeRequest(key=KEY))
    write = pb.RequestOp(request_put=pb.PutRequest(key=KEY, value=b"new"))
    for operations, code in (
        ([write, read], Code.UNAVAILABLE),
        ([read], Code.PERMISSION_DENIED),
    ):
        revoking_app.grant("writer", USERS["writer"])
        revoking_app.authorizer.authorize(b"writer", None)
        with pytest.raises(EtcdError) as raised:
            etcd.txn(pb.TxnRequest(success=operations))
        assert raised.value.code is code
        assert revoking_app.store.values[KEY].value == b"new"
