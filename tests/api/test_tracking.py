"""Which routes ``top`` and ``slow`` record."""

from types import SimpleNamespace

import pytest

from anchor.api.app import accounting_for, create_app, etcd_service
from anchor.api.kv.single_key import SingleKeyHandler
from anchor.api.limits import Limits
from anchor.api.routes import create_routes
from anchor.event_loop.request_trace import Trace
from anchor.security.access_policy import Requirement
from tests.support.api.users import as_plain_node

LIMITS = Limits()


@pytest.fixture
def api(store):
    return as_plain_node(store)


def test_every_route_for_users_is_tracked_unless_it_is_monitoring(api):
    parts = SingleKeyHandler(api, LIMITS), accounting_for(api, LIMITS), etcd_service(api, LIMITS)
    untracked = {
        route.path
        for route in create_routes(api, LIMITS, *parts, has_console=True)
        if route.requirement is Requirement.AUTHENTICATED and not route.tracking
    }
    assert untracked == {"/", "/members", "/leader", "/top", "/bench"}


def test_a_request_for_a_lock_is_slow_unless_it_waits_on_purpose(api, monkeypatch):
    accounting, recorded = accounting_for(api, LIMITS), []
    create_app(api, LIMITS, accounting=accounting)

    def record(trace, _api, operation, *_, **__):
        recorded.append((operation, trace.key, trace.range_end))

    monkeypatch.setattr(accounting.slow, "record", record)
    for target in (b"/locks/wait?key=job/1", b"/locks/holders?name=job"):
        connection = SimpleNamespace(status=200, host="::1")
        accounting.finish(connection, b"GET %b HTTP/1.1" % target, Trace(0))
    assert recorded == [("GET /locks/holders", b"job/", b"job0")]
