"""No administrative request stalls the event loop, however many items the cluster has.

A step is what runs between two switches of greenlets. Its work is counted in executed lines.
"""

from __future__ import annotations

from functools import partial

import pytest

from anchor.api.admin import key_searches
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import EtcdError
from anchor.etcd.methods import AUTH_METHODS
from anchor.etcd.services import auth
from anchor.event_loop import yielding
from anchor.security.permissions import Permissions
from anchor.security.users import ROLE, USER, User, encode_role
from tests.support.api.crowded_app import REQUESTS, CrowdedApp
from tests.support.api.secured_app import ADMINS, TABLE
from tests.support.api.stores import running_store
from tests.support.api.users import set_access
from tests.support.work import lines_by_step

# A line takes up to 0.3 µs, so at 5,000 items of each kind a step has about 100 ms. That allows a
# few scans of the names of all records, but not decoding them, which takes 400 lines per item.
MAX_LINES_PER_ITEM = 60
_CONSTANT_LINES = 3000


def steps_of_requests(count: int) -> dict[str, list[int]]:
    """Return the lines in each step of each request."""

    def send(request):
        request(app)
        return app.authorizer.access.accounts  # as a node does after each change

    with running_store(max_sessions=1 << 20) as store:
        app = CrowdedApp(store, count)
        app.fetch("GET", "/whoami")  # A node decodes all records when it starts.
        return {name: lines_by_step(partial(send, each)) for name, each in REQUESTS.items()}


@pytest.mark.parametrize(
    "count",
    [pytest.param(500, marks=pytest.mark.costly), pytest.param(5000, marks=pytest.mark.extended)],
)
def test_every_request_has_short_steps_and_linear_work(count, monkeypatch):
    monkeypatch.setattr(yielding, "YIELD_INTERVAL_SECONDS", 0)  # so that no clock ends a step
    monkeypatch.setattr(key_searches, "WAIT_SECONDS", 600)  # or a search outlasts its request
    monkeypatch.setattr(auth, "MAX_USERS_PER_CHANGE", count // 200)
    few = steps_of_requests(count // 10)
    monkeypatch.setattr(auth, "MAX_USERS_PER_CHANGE", count // 20)
    many = steps_of_requests(count)
    limit = MAX_LINES_PER_ITEM * count + _CONSTANT_LINES
    assert {name: max(steps) for name, steps in many.items() if max(steps) > limit} == {}
    # The limit is added for the node's timers, which may fire during any request.
    superlinear = {name for name in REQUESTS if sum(many[name]) > 12 * sum(few[name]) + limit}
    assert superlinear == set()


def test_all_routes_and_calls_for_accounts_are_measured():
    paths = ("/users", "/tokens", "/issuers")
    expected = {
        (method, path.split("/")[1], path.count("/"))
        for method, path, *_, allowed in TABLE
        if allowed == ADMINS and path.startswith(paths)
    }
    routes = [name.split() for name in REQUESTS if " " in name]
    assert expected <= {(method, path.split("/")[1], path.count("/")) for method, path in routes}
    assert {each.name for each in AUTH_METHODS.values()} - REQUESTS.keys() == {"auth_disable"}


def test_a_change_does_not_combine_the_permissions_of_other_callers_again(store):
    """All callers with a watch are refreshed in one step."""
    app = CrowdedApp(store, 2)
    access = app.authorizer.access
    other, changed = access.caller(b"u0"), access.caller(b"u1")
    permissions = other.permissions
    app.set_access(ROLE + b"u1", encode_role(Permissions(compacts=True)))
    access.refresh(other)
    access.refresh(changed)
    assert other.permissions is permissions
    assert changed.permissions.compacts


def test_a_role_with_many_holders_is_revoked_from_all_or_rejected_as_a_whole(store, monkeypatch):
    monkeypatch.setattr(auth, "MAX_USERS_PER_CHANGE", 2)
    app = CrowdedApp(store, 5)
    app.call("role_delete", pb.AuthRoleDeleteRequest(role="common"))
    accounts = app.user_admin.latest_accounts()
    assert "common" not in accounts.roles
    assert [accounts.users[f"u{n}"].roles for n in range(5)] == [(f"u{n}",) for n in range(5)]

    holders = [(USER + name, User(roles=("root",)).encode()) for name in (b"admin", b"u0", b"u1")]
    set_access(store, *holders, (ROLE + b"root", encode_role(Permissions(administers=True))))
    with pytest.raises(EtcdError, match="invalid auth management"):
        app.call("role_delete", pb.AuthRoleDeleteRequest(role="root"))
    assert app.user_admin.latest_accounts().administrators == {"admin", "u0", "u1"}
