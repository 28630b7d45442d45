"""``--audit-reads`` on every HTTP route and every method of etcd's API."""

from __future__ import annotations

import logging
import sys
from contextvars import Context

import pytest
from gevent.event import AsyncResult
from google.protobuf.json_format import MessageToJson

from anchor.api.auth import audited_reads
from anchor.api.auth.authorized_reads import AuthorizedReads
from anchor.etcd import election_pb2, lock_pb2
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.gateway.paths import PATHS
from anchor.etcd.methods import AUTH_METHODS, METHODS
from anchor.fsm import encode_put
from anchor.node.consistency import Consistency
from anchor.node.requests.request import Read
from anchor.security.access_policy import NO_CALLER, Policy, current_caller
from tests.api.auth.support import router_of, routes
from tests.support.api.secured_app import TABLE, SecuredApp
from tests.support.etcd.grpc.in_process import grpc_client
from tests.support.etcd.services import put, update

AUDITED = b"app/", b"services/"
SECRET = b"hunter2"
KEY, PREFIX = "the key app/k", "the prefix app/"
ANONYMOUS = "an unknown token"  # An open node verifies no token.

READING_ROUTES = {
    "/kv/{key}", "/kv", "/watch", "/history", "/diff", "/snapshot", "/services", "/jobs",
    "/rollouts",
    "/services/states", "/locks", "/locks/holders", "/locks/wait", "/doctor", "/metrics",
    "/applications",
}  # fmt: skip
"""The routes whose GET reads keys."""
OTHER_ROUTES = {
    "/", "/syntax", "/revision", "/compact", "/erase", "/sessions", "/sessions/{session}",
    "/sessions/{session}/keepalive", "/members", "/members/{member_id}/promote", "/leader",
    "/join", "/remove", "/witness", "/witness/reset", "/backup/confirm", "/livez", "/readyz",
    "/livez/{name}", "/readyz/{name}", "/health", "/version", "/status", "/events", "/cluster",
    "/slow", "/top", "/du", "/bench", "/whoami", "/users", "/users/{name}", "/openapi.json",
    "/users/{name}/tokens", "/tokens/{token_id}", "/ui", "/ui/", "/ui/{path:path}",
    "/users/{name}/block",
    "/v2/{path:path}", "/v3/{call:path}", "/v3beta/{call:path}", "/txn", "/issuers",
    "/issuers/{name}", "/logout",
}  # fmt: skip
"""The routes that return no values, or only if the request's body asks for them."""


def txn(*operations, **fields):
    return pb.TxnRequest(success=operations, **fields)


def nested(request):
    return txn(pb.RequestOp(request_txn=request))


GET = pb.RequestOp(request_range={"key": b"app/k"})
SWAP = pb.RequestOp(request_put={"key": b"app/k", "prev_kv": True})
GUESS = [pb.Compare(key=b"app/k", target=pb.Compare.VALUE, value=SECRET)]
APP = {"key": b"app/", "range_end": b"app0"}
LEADER = {"name": b"app", "key": b"app/k", "rev": 2}
CALLS = [
    ("range", GET.request_range, f"{KEY} (get)"),
    ("range", pb.RangeRequest(key=b"app/k", revision=2), f"{KEY} (get)"),
    ("range", pb.RangeRequest(**APP, serializable=True), f"{PREFIX} (get)"),
    ("range", pb.RangeRequest(**APP, count_only=True), f"{PREFIX} (get)"),
    ("range", pb.RangeRequest(key=b"\0", range_end=b"\0"), "the prefix services/ (get)"),
    (
        "range",
        pb.RangeRequest(key=b"a", range_end=b"app/m"),
        "the keys from app/ up to app/m (get)",
    ),
    ("range", pb.RangeRequest(key=b"a", range_end=b"app/"), None),
    ("range", pb.RangeRequest(key=b"app0"), None),
    ("range_stream", pb.RangeRequest(**APP), f"{PREFIX} (get)"),
    ("put", SWAP.request_put, f"{KEY} (previous values)"),
    ("put", pb.PutRequest(key=b"app/k"), None),
    ("delete_range", pb.DeleteRangeRequest(**APP, prev_kv=True), f"{PREFIX} (previous values)"),
    ("delete_range", pb.DeleteRangeRequest(**APP), None),
    ("txn", txn(GET), f"{KEY} (get)"),
    ("txn", txn(compare=GUESS), f"{KEY} (get)"),
    ("txn", nested(txn(compare=GUESS)), f"{KEY} (get)"),
    ("txn", nested(txn(put(b"x"), compare=GUESS)), f"{KEY} (transaction)"),
    ("txn", nested(txn(GET, put(b"app/k"))), f"{KEY} (get)"),
    ("txn", update(b"app/k", 99), f"{KEY} (get)"),  # The condition fails.
    ("txn", update(b"app/k", 3), f"{KEY} (transaction)"),
    ("txn", txn(SWAP), f"{KEY} (previous values)"),
    ("txn", nested(txn(SWAP)), f"{KEY} (previous values)"),
    ("txn", txn(put(b"app/k")), None),
    ("watch", pb.WatchRequest(create_request=APP), f"{PREFIX} (watch)"),
    ("watch", pb.WatchRequest(create_request={"key": b"a", "range_end": b"ap"}), None),
    ("snapshot", pb.SnapshotRequest(), f"{PREFIX} (backup)"),
    ("hash", pb.HashRequest(), f"{PREFIX} (get)"),
    ("hash_kv", pb.HashKVRequest(), f"{PREFIX} (get)"),
    ("lock", lock_pb2.LockRequest(name=b"app/l"), "the prefix app/l/ (watch)"),
    ("campaign", election_pb2.CampaignRequest(name=b"app/l"), "the prefix app/l/ (watch)"),
    ("leader", election_pb2.LeaderRequest(name=b"app"), f"{PREFIX} (get)"),
    ("observe", election_pb2.LeaderRequest(name=b"app"), f"{PREFIX} (get)"),
    ("proclaim", election_pb2.ProclaimRequest(leader=LEADER), f"{KEY} (transaction)"),
    ("resign", election_pb2.ResignRequest(leader=LEADER), f"{KEY} (transaction)"),
]
"""A method, a request, and one of its records, or None if it must have none."""
METHODS_WITHOUT_VALUES = {
    "compact", "lease_grant", "lease_revoke", "lease_keep_alive", "lease_time_to_live",
    "lease_leases", "member_list", "member_add", "member_remove", "member_update", "unlock",
    "member_promote", "status", "alarm", "defragment", "move_leader", "authenticate",
    "auth_status", "health_check", "health_watch",
    *(method.name for method in AUTH_METHODS.values()),
}  # fmt: skip
GRPC_PATHS = {method.name: path for path, method in METHODS.items()}
JSON_PATHS = {method.name: path for path, method in PATHS.items() if not method.is_streaming}


@pytest.fixture(autouse=True)
def _log(caplog):
    caplog.set_level(logging.INFO, "anchor.read")
    yield
    current_caller.set(NO_CALLER)


@pytest.fixture(params=["admin", ANONYMOUS], ids=["secure", "open"])
def user(request):
    """The name in the records of a client that sends the administrator's token."""
    return request.param


@pytest.fixture
def app(store, user):
    app = SecuredApp(store, Policy(is_secure=user != ANONYMOUS), AUDITED)
    store.commit(encode_put(b"app/k", SECRET))
    yield app
    app.authorizer.audit.flush()  # Otherwise its timer would log during another test.


def reads(caplog, user, place=None):
    """Take what the records say was read, and check that they name this client and no value."""
    records = [each for each in caplog.records if each.name == "anchor.read"]
    caplog.clear()
    for record in records:
        assert (record.user, record.place) == (user, place or record.place)
        assert SECRET.decode() not in str(vars(record))
    return [each.getMessage().partition(": read ")[2] for each in records]


def test_every_route_method_and_read_is_classified(store):
    assert set(routes(SecuredApp(store))) == READING_ROUTES | OTHER_ROUTES
    methods = {method.name for method in (METHODS | AUTH_METHODS | PATHS).values()}
    assert methods == {name for name, _, record in CALLS if record} | METHODS_WITHOUT_VALUES
    audited = audited_reads._AuditedReads(store.reads, None)
    missing = {name for name in vars(AuthorizedReads) if name[0] != "_"} - set(dir(audited))
    assert missing == {"may_read", "may_read_range", "authorize_reads"}  # They only authorize.


@pytest.mark.costly
def test_exactly_the_requests_that_read_are_recorded(app, user, caplog):
    """Another test ensures that ``TABLE`` has every route."""
    for method, path, body, headers, _ in TABLE:
        route = router_of(app).match(path.encode())[0].path
        is_get = method in {"GET", "HEAD"} and route in READING_ROUTES
        is_conditional = '"if"' in body or any(name.startswith("If_") for name in headers)
        app.store.commit(encode_put(b"app/k", SECRET), encode_put(b"services/a/1", b"h:1"))
        response = app.request("admin", method, path, body, **headers)
        app.authorizer.audit.flush()
        is_read = is_get or is_conditional or path == "/v3/kv/range"
        assert bool(reads(caplog, user)) == is_read, (method, path, headers)
        assert is_read or SECRET not in response.content


def test_denied_and_hidden_keys_are_not_recorded_as_read(store, caplog):
    app = SecuredApp(store, audited=AUDITED)
    for method, path, body, headers, _ in TABLE:
        for user in ("sender", "outsider"):
            app.request(user, method, path, body, **headers)
    assert reads(caplog, "") == []
    app.request("one", "GET", "/kv?readable=true")
    assert reads(caplog, "one") == [f"{KEY} (list)"]
    app.authorizer.audit.flush()


@pytest.mark.costly
@pytest.mark.parametrize(("name", "message", "expected"), CALLS)
def test_grpc_calls(app, user, caplog, name, message, expected):
    with grpc_client(app.authorized_store) as client:
        client.await_first_message(GRPC_PATHS[name], message, authorization="admin")
    found = reads(caplog, user, "127.0.0.1")
    assert expected in found if expected else not found


@pytest.mark.costly
@pytest.mark.parametrize("user", ["admin"])
@pytest.mark.parametrize(("name", "message", "expected"), [c for c in CALLS if c[0] in JSON_PATHS])
def test_gateway_calls(app, user, caplog, name, message, expected):
    body = MessageToJson(message, preserving_proto_field_name=True)
    assert app.request("admin", "POST", f"/v3/{JSON_PATHS[name]}", body).status_code == 200
    found = reads(caplog, user)
    assert expected in found if expected else not found


def test_a_cached_range_is_counted_once_for_each_request(app, user, caplog):
    app.store.commit(*(encode_put(b"app/%d" % number, b"v") for number in range(600)))
    with grpc_client(app.authorized_store) as client:
        for _ in range(3):
            assert client.call(pb.RangeRequest(**APP), authorization="admin").count == 601
    app.authorizer.audit.flush()
    assert reads(caplog, user) == [f"{PREFIX} (get)", f"{PREFIX} (get): 2 more in the last minute"]


def test_the_many_keys_of_a_transaction_share_one_record(app, user, caplog):
    keys = [f"app/{number:03}" for number in range(100)]
    request = txn(put(b"x"), compare=[pb.Compare(key=key.encode(), version=0) for key in keys])
    with grpc_client(app.authorized_store) as client:
        assert client.call(request, authorization="admin").succeeded
    assert reads(caplog, user) == [", ".join(f"the key {key}" for key in keys) + " (transaction)"]


def read_on_fast_path(app, key, host):
    done, request = AsyncResult(), Read(key, Consistency.STALE, 60.0, None)
    assert Context().run(app.authorized_store.submit_as, b"admin", "", host, request, done.set)
    done.get()


def test_the_fast_path_names_each_client_and_escapes_its_key(app, user, caplog):
    for host in ("10.0.0.1", "10.0.0.2"):
        read_on_fast_path(app, b"app/%s\n\xff", host)
        assert reads(caplog, user, host) == [r"the key app/%s\x0a\xff (get)"]


@pytest.mark.parametrize("audited", [(), AUDITED])
def test_no_audit_code_runs_without_the_flag(store, audited):
    files, previous = set(), sys.getprofile()
    app = SecuredApp(store, audited=audited)
    sys.setprofile(lambda frame, *_: files.add(frame.f_code.co_filename))
    try:
        read_on_fast_path(app, b"app/k", "10.0.0.1")
        for method, path, body, headers, allowed in TABLE:
            if "reader" in allowed and "outsider" not in allowed:
                app.request("reader", method, path, body, **headers)
    finally:
        sys.setprofile(previous)
    app.authorizer.audit.flush()
    assert (audited_reads.__file__ in files) == bool(audited)
