"""Logins expire on every connection, also while a stream outlasts them."""

from __future__ import annotations

from contextlib import closing
from http.client import HTTPConnection

import pytest

from tests.support.etcd.logins import (
    Client,
    create_watch,
    enable_auth,
    expire_logins,
    node_with_clock,
)

pytestmark = pytest.mark.system


def test_a_stream_does_not_keep_its_login_valid_for_other_connections(tmp_path):
    def status_of(connection: HTTPConnection, method: str, path: str, body: str | None) -> int:
        connection.request(method, path, body, {"Authorization": f"Bearer {app.token}"})
        with connection.getresponse() as response:
            response.read()
            return response.status

    with node_with_clock(tmp_path) as (address, clock), Client(address) as app:
        root = app.enter_context(Client(address))
        enable_auth(root)
        assert not app.log_in("app")
        calls = [
            (app.enter_context(closing(HTTPConnection(address))), *request)
            for request in (
                ("POST", "/v3/kv/range", '{"key": "YXBwL2s="}'),
                ("PUT", "/kv/app/k", "v"),
                ("GET", "/kv/app/k", None),
            )
        ]
        assert all(status_of(*call) < 300 for call in calls)
        root.do("role_add", name="other")  # The next request creates the caller that all share.
        assert all(status_of(*call) < 300 for call in calls)
        app.do("range", key=b"app/k")
        stream = app.start("watch", create_watch(b"app/k"))
        assert not stream.read().canceled
        expire_logins(root, clock)
        root.do("put", key=b"app/k")
        assert stream.read().events
        assert [status_of(*call) for call in calls] == [401] * len(calls)
        for name in ("range", "put"):
            assert "invalid auth token" in app.call(name, key=b"app/k")
