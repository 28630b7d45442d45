"""Logins begin and end as in etcd, and so do the watches that use them."""

from __future__ import annotations

import pytest

from anchor.etcd import etcd_pb2 as pb
from tests.support.etcd.logins import (
    PASSWORD,
    Client,
    create_watch,
    enable_auth,
    expire_logins,
    node_with_clock,
)
from tests.support.etcd.servers import running_anchor, running_etcd
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

INVALID = "UNAUTHENTICATED: etcdserver: invalid auth token"
INVALID_WATCH = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"
ANONYMOUS_WATCH = "rpc error: code = InvalidArgument desc = etcdserver: user name is empty"


@pytest.fixture(scope="module", params=["etcd", "anchor"])
def address(request, tmp_path_factory):
    directory = tmp_path_factory.mktemp("logins") / "data"
    is_etcd = request.param == "etcd"
    with running_etcd(directory) if is_etcd else running_anchor(directory) as stubs:
        address = (stubs if is_etcd else stubs[0]).address
        with Client(address) as root:
            enable_auth(root)
        yield address


@pytest.fixture
def root(address):
    with Client(address) as client:
        assert not client.log_in("root")
        yield client


@pytest.fixture
def app(address):
    with Client(address) as client:
        assert not client.log_in("app")
        yield client


def test_disabling_and_enabling_auth_revokes_all_logins(root, app):
    stream = app.start("watch", create_watch(b"app/k"))
    assert not stream.read().canceled
    stream.requests.put(pb.WatchRequest(cancel_request=pb.WatchCancelRequest()))
    assert stream.read().canceled
    root.do("auth_disable")
    with Client(root.address) as anybody:
        anybody.do("auth_enable")
    assert [each.call("range", key=b"app/k") for each in (root, app)] == [INVALID, INVALID]
    stream.requests.put(create_watch(b"app/k"))
    assert stream.read().cancel_reason == INVALID_WATCH
    assert not app.log_in("app")
    app.do("range", key=b"app/k")


def test_enabling_auth_again_keeps_logins(root, app):
    root.do("auth_enable")
    app.do("range", key=b"app/k")


def test_a_user_added_without_password_never_gets_one(root, app):
    root.do("user_add", name="certified", options={"no_password": True})
    root.do("user_grant_role", user="certified", role="app")
    for _ in range(2):
        root.do("user_change_password", name="certified", password=PASSWORD)
        assert "authentication failed" in app.log_in("certified")


@pytest.mark.parametrize(("token", "reason"), [("wrong.1", INVALID_WATCH), ("", ANONYMOUS_WATCH)])
def test_a_bad_token_cancels_each_watch_but_not_the_stream(app, token, reason):
    app.token = token
    stream = app.start("watch")
    for _ in range(2):
        stream.requests.put(create_watch(b"app/k"))
        response = stream.read()
        assert (response.watch_id, response.created, response.canceled) == (-1, True, True)
        assert response.cancel_reason == reason


@pytest.fixture(params=["etcd", "anchor"])
def expiring(request, tmp_path):
    """Yield a server's address, and a function that makes its logins expire."""
    if request.param == "anchor":
        with node_with_clock(tmp_path) as (address, clock):
            yield address, lambda root: expire_logins(root, clock)
        return
    # Unlike etcd's simple tokens, a JWT is not renewed by the requests that await its expiry.
    (key := tmp_path / "key").write_text("a key for this test")
    option = f"--auth-token=jwt,priv-key={key},sign-method=HS256,ttl=8s"
    with running_etcd(tmp_path / "etcd", "", option) as etcd:
        yield etcd.address, lambda _root: None


def test_a_watch_outlasts_its_login(expiring):
    address, expire = expiring
    with Client(address) as root, Client(address) as app:
        enable_auth(root)
        assert not app.log_in("app")
        stream = app.start("watch", create_watch(b"app/k"))
        assert not stream.read().canceled
        expire(root)
        eventually("the login expires", lambda: app.call("range", key=b"app/k") == INVALID)
        assert not root.log_in("root")
        root.do("put", key=b"app/k", value=b"later")
        assert [event.kv.value for event in stream.read().events] == [b"later"]
