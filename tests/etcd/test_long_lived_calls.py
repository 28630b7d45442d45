"""Every long-lived call outlasts the expiry of its login, and ends when its access is revoked."""

from __future__ import annotations

import json
from base64 import b64encode
from contextlib import closing
from http.client import HTTPConnection

import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.election_pb2 import CampaignRequest, LeaderRequest
from anchor.etcd.lock_pb2 import LockRequest
from tests.support.etcd.logins import (
    END,
    Call,
    Client,
    create_watch,
    enable_auth,
    expire_logins,
    node_with_clock,
)
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

HOLDER, WAITER, JSON_WAITER = 0xA1, 0xB1, 0xC1  # leases
VALUE = "afterwards"
ENCODED_VALUE = b64encode(VALUE.encode()).decode()
# What each call receives once ``release`` has run, but not before.
RESULTS = {
    "Watch": VALUE,
    "Lock": "app/l1/b1",
    "Campaign": "app/e1/b1",
    "Observe": VALUE,
    "JSON Watch": ENCODED_VALUE,
    "JSON Lock": b64encode(b"app/l2/c1").decode(),
    "JSON Campaign": b64encode(b"app/e2/c1").decode(),
    "JSON Observe": ENCODED_VALUE,
    "/watch": VALUE,
    "?wait": VALUE,
    "/locks/wait": "holding",
    "/events": "created the role marker",
}


def body_of(call: Call) -> dict:
    assert call.read() in {200, 201}
    return json.loads(call.read())


def open_calls(root: Client, app: Client) -> dict[str, Call]:
    """Start all calls as ``app``, and return once they wait."""
    body_of(root.http("POST", "/users/app", {"grant": {"state": True}}))
    assert not app.log_in("app")
    root.do("lease_grant", ID=HOLDER, TTL=600)
    for lease in (WAITER, JSON_WAITER):
        app.do("lease_grant", ID=lease, TTL=600)
    for name in (b"l1", b"l2", b"l3", b"e1", b"e2"):
        root.do("put", key=b"app/%b/a1" % name, lease=HOLDER)
    root.do("put", key=b"app/o/a1", value=b"first")
    session = body_of(app.http("POST", "/sessions", {"ttl_seconds": 600}))["session"]
    assert app.http("PUT", f"/kv/app/l3/{session[:16]}?session={session}", {}).read() == 200
    root.do("put", key=b"app/k", value=b"first")
    with closing(HTTPConnection(app.address)) as connection:
        connection.request("GET", "/kv/app/k", headers={"Authorization": f"Bearer {app.token}"})
        etag = connection.getresponse().headers["ETag"]
    calls = {
        "?wait": app.http("GET", "/kv/app/k?wait=60s", If_None_Match=etag),
        "Watch": app.start("watch", create_watch(b"app/k")),
        "Lock": app.start("lock", LockRequest(name=b"app/l1", lease=WAITER)),
        "Campaign": app.start("campaign", CampaignRequest(name=b"app/e1", lease=WAITER)),
        "Observe": app.start("observe", LeaderRequest(name=b"app/o")),
        "/watch": app.http("GET", "/watch?prefix=app/k"),
        "/locks/wait": app.http("GET", f"/locks/wait?key=app/l3/{session[:16]}"),
        "/events": app.http("GET", "/events", Accept="text/event-stream"),
        "LeaseKeepAlive": app.start("lease_keep_alive", pb.LeaseKeepAliveRequest(ID=WAITER)),
    }
    for name, path, request in (
        ("Watch", "watch", create_watch(b"app/k")),
        ("Lock", "lock/lock", LockRequest(name=b"app/l2", lease=JSON_WAITER)),
        ("Campaign", "election/campaign", CampaignRequest(name=b"app/e2", lease=JSON_WAITER)),
        ("Observe", "election/observe", LeaderRequest(name=b"app/o")),
    ):
        calls[f"JSON {name}"] = app.http("POST", f"/v3/{path}", request)
    for name in ("JSON Watch", "JSON Observe", "/watch", "/locks/wait", "/events"):
        assert (name, calls[name].read()) == (name, 200)
    assert "waiting" in calls["/locks/wait"].read()
    assert not calls["Watch"].read().canceled
    assert calls["Observe"].read().kv.value == b"first"
    assert calls["LeaseKeepAlive"].read().TTL == 600
    for key in ("l1/b1", "e1/b1", "l2/c1", "e2/c1"):
        eventually(key, lambda key=key: root.http("GET", f"/kv/app/{key}").read() == 200)
    return calls


def release(root: Client, calls: dict[str, Call]) -> None:
    """Do what all calls wait for."""
    root.do("role_add", name="marker")
    root.do("lease_revoke", ID=HOLDER)
    for key in (b"app/k", b"app/o/a1"):
        root.do("put", key=key, value=VALUE.encode())
    calls["LeaseKeepAlive"].requests.put(pb.LeaseKeepAliveRequest(ID=WAITER))


@pytest.fixture
def expired(tmp_path):
    """Yield root, and ``app`` with the calls that it started before its login expired."""
    with node_with_clock(tmp_path) as (address, clock), Client(address) as root:
        enable_auth(root)
        with Client(address) as app:
            calls = open_calls(root, app)
            expire_logins(root, clock)
            yield root, app, calls


def test_open_calls_outlast_their_login_but_new_ones_are_denied(expired):
    root, app, calls = expired
    release(root, calls)
    for name, result in RESULTS.items():
        assert result in calls[name].read_until(result), name
    assert calls["LeaseKeepAlive"].read().TTL == 600
    # Go's client creates all its watches on one stream.
    calls["Watch"].requests.put(create_watch(b"app/new"))
    assert not calls["Watch"].read().canceled
    root.do("put", key=b"app/new")
    assert calls["Watch"].read().events[0].kv.key == b"app/new"
    calls["Watch"].requests.put(create_watch(b"secret"))
    assert "permission denied" in calls["Watch"].read().cancel_reason

    assert "invalid auth token" in app.call("range", key=b"app/k")
    assert "invalid auth token" in app.call("put", key=b"app/k")
    rejection = app.start("watch", create_watch(b"app/k")).read()
    assert "invalid auth token" in rejection.cancel_reason
    assert rejection.header == pb.ResponseHeader()
    for path in ("/kv/app/k", "/watch?prefix=app/", "/events"):
        assert app.http("GET", path).read() == 401


@pytest.mark.parametrize("revoked", ["user", "permissions", "password"])
def test_calls_with_an_expired_login_end_when_access_is_revoked(expired, revoked):
    root, _, calls = expired
    if revoked == "user":
        root.do("user_delete", name="app")
    elif revoked == "password":
        root.do("user_change_password", name="app", password=VALUE[::-1])
    else:
        root.do("user_revoke_role", name="app", role="app")
        body_of(root.http("POST", "/users/app", {"revoke": {"state": True}}))
    release(root, calls)
    for name, result in RESULTS.items():
        received = calls[name].read_until(result, "permission denied")
        assert result not in received, name
        assert END in received or "permission denied" in received, name
    if revoked != "permissions":
        assert "invalid auth token" in calls["LeaseKeepAlive"].read()
