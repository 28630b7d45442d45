"""A token that is in use never looks idle. ``test_connections.py`` has HTTP's fast paths."""

import time

import pytest

from anchor.api.auth.usage_report import MAX_ADDRESSES, ClusterUsage
from anchor.api.net.subscribers import Subscriber, Subscribers
from anchor.etcd import etcd_pb2 as pb
from anchor.event_loop.request_trace import client_address
from anchor.node.inspection import Report
from anchor.security.access_policy import NO_CALLER, current_caller
from anchor.security.users import AUTH_ENABLED, Token, hash_token, token_id, token_record_name
from tests.support.api.secured_app import AFTER_AUTH_ENABLE, SecuredApp
from tests.support.etcd.grpc.in_process import grpc_client
from tests.support.etcd.grpc.raw_client import DATA, frame
from tests.support.waiting import run_until

NOW = 2_000_000_000
AS_READER, AS_WRITER = {"token": "reader"}, {"token": "writer"}


@pytest.fixture
def app(store):
    client_address.set("10.0.0.9")
    yield SecuredApp(store, AFTER_AUTH_ENABLE)
    client_address.set("")
    current_caller.set(NO_CALLER)


def listing(app):
    return app.request("admin", "GET", "/users?usage=true").json


def usage(app, user):
    (found,) = [each for each in listing(app)["users"] if each["name"] == user]
    return found["tokens"][0]["usage"]


@pytest.mark.parametrize("path", ["/kv/app/k", "/kv/denied", "/livez", "/no-such-route"])
def test_a_request_is_a_use_of_its_token_only(app, path):
    before = int(time.time())
    app.request("reader", "GET", path)
    seen = usage(app, "reader")
    assert (seen["address"], seen["watches"]) == ("10.0.0.9", 0)
    assert seen["last_used"] >= before >= seen["known_since"]
    assert usage(app, "writer")["last_used"] is None


def test_usage_is_gathered_only_on_request(app):
    assert "usage" not in app.request("admin", "GET", "/users").text
    assert app.request("admin", "GET", "/users?usage=yes").status_code == 400


def test_a_login_with_a_token_as_its_password_is_a_use(app):
    body = '{"name": "reader", "password": "reader"}'
    assert app.request(None, "POST", "/v3/auth/authenticate", body).status_code == 200
    assert usage(app, "reader")["address"] == "10.0.0.9"


def test_the_request_for_which_a_node_catches_up_is_a_use(app):
    def catch_up(_key):
        app.store.before = lambda _key: None
        app.set_access(token_record_name(hash_token(b"late")), Token("root").encode())

    app.store.before = catch_up
    assert app.request("late", "GET", "/").status_code == 200
    assert usage(app, "root")["address"] == "10.0.0.9"


@pytest.mark.parametrize("call", [pb.PutRequest(key=b"app/k"), pb.LeaseGrantRequest(TTL=60)])
def test_a_grpc_call_is_a_use(app, call):
    with grpc_client(app.authorized_store) as client:
        client.call(call, **AS_WRITER)
    assert usage(app, "writer")["address"] == "127.0.0.1"


def test_a_grpc_watch_holds_its_token_and_its_end_is_a_use(app):
    watch = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"app/k"))
    with grpc_client(app.authorized_store) as client:
        client.await_first_message("/etcdserverpb.Watch/Watch", watch, **AS_READER)
        app.request("reader", "GET", "/")
        seen = usage(app, "reader")
        assert (seen["watches"], seen["watch_addresses"]) == (1, ["127.0.0.1"])
        assert seen["address"] == "10.0.0.9"
    run_until(lambda: not app.authorizer.access.token_usage[hash_token(b"reader")].streams)
    seen = usage(app, "reader")
    assert (seen["address"], seen["watches"], seen["watch_addresses"]) == ("127.0.0.1", 0, [])


def test_each_keep_alive_of_a_stream_is_a_use(app):
    with grpc_client(app.authorized_store) as client:
        lease = client.call(pb.LeaseGrantRequest(TTL=60), **AS_WRITER).ID
        stream_id = client.open_stream("/etcdserverpb.Lease/LeaseKeepAlive", **AS_WRITER)
        wire = pb.LeaseKeepAliveRequest(ID=lease).SerializeToString()
        for _ in range(2):
            app.request("writer", "GET", "/")
            client.send(frame(DATA, 0, stream_id, len(wire).to_bytes(5, "big") + wire))
            client.await_message(stream_id)
            seen = usage(app, "writer")
            assert (seen["address"], seen["watches"]) == ("127.0.0.1", 1)


def test_a_listener_for_events_holds_its_token(app):
    app.authorizer.identify(b"monitor", None)
    subscriber = Subscriber(Subscribers(app.store.admin.events, app.authorizer.permissions), {})
    assert usage(app, "monitor")["watches"] == 1
    subscriber.close()
    assert usage(app, "monitor")["watches"] == 0


def test_only_stored_tokens_take_memory(app):
    for token in ("reader", "one", "invented"):
        app.request(token, "GET", "/")
    app.request("admin", "DELETE", f"/tokens/{token_id(hash_token(b'one'))}")
    app.request("one", "GET", "/")
    assert app.authorizer.access.token_usage.keys() == {hash_token(b"reader"), hash_token(b"admin")}


def test_nothing_is_known_of_the_time_without_authorization(app, monkeypatch):
    app.set_access(AUTH_ENABLED, b"")
    assert [each["error"] for each in listing(app)["missing"]] == ["open"]
    assert usage(app, "reader")["known_since"] is None
    monkeypatch.setattr(time, "time", lambda: NOW)
    app.set_access(AUTH_ENABLED, b"{}")
    monkeypatch.setattr(time, "time", lambda: NOW + 60)
    app.set_access(b"role/other", b"{}")
    assert (listing(app)["missing"], usage(app, "reader")["known_since"]) == ([], NOW)


def report(member, since, used_at=0, streams=()):
    seen = {"time": used_at, "address": member, "streams": len(streams)}
    tokens = {"t": seen | {"stream_addresses": streams}} if used_at else {}
    return Report(member, {"tokens": tokens, "since": since, "is_open": False})


def test_the_newest_use_counts_and_the_shortest_memory():
    reports = [report("a", 10, 30, "xy"), report("b", 20, 40, "vwx"), report("c", 15, 35)]
    assert ClusterUsage(reports).describe("t", 25) == {
        "last_used": 40,
        "address": "b",
        "known_since": 20,
        "watches": 5,
        "watch_addresses": [*"vwxy"][:MAX_ADDRESSES],
    }
    assert [ClusterUsage(reports).describe("idle", at)["known_since"] for at in (5, 25)] == [20, 25]


@pytest.mark.parametrize("error", ["unreachable", "unsupported", "failed"])
def test_without_one_report_only_the_uses_that_were_seen_are_known(error):
    combined = ClusterUsage([report("a", 10, 30), Report("b", None, error, "why")])
    assert combined.missing == [{"id": "b", "error": error, "detail": "why"}]
    seen = combined.describe("t", 0)
    assert (seen["last_used"], seen["known_since"]) == (30, None)
    assert combined.describe("idle", 5)["known_since"] is None
