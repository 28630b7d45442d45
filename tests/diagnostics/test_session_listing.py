"""``GET /sessions`` and the readable locks, on the real state machine."""

from __future__ import annotations

import pytest

from anchor.fsm import OpenSession, encode_command
from anchor.security.permissions import ALL_KEYS, Permissions
from tests.support.api.secured_app import SecuredApp
from tests.support.api.stores import running_store


@pytest.fixture
def store():
    with running_store() as running:
        yield running


@pytest.fixture
def app(store):
    return SecuredApp(store)


def open_session(app, user):
    return app.request(user, "POST", "/sessions", '{"ttl_seconds": 15}').json["session"]


def listed(app, user, query=""):
    return app.request(user, "GET", f"/sessions{query}").json


def test_a_session_is_listed_under_the_name_that_its_keys_show(app):
    session = open_session(app, "writer")
    for key in "ab":
        app.request("writer", "PUT", f"/kv/app/{key}?session={session}")
    ends = app.request("writer", "GET", "/kv/app/a", Accept="application/json").json["ends"]
    assert ends["session"] == session[:16]
    expected = {**ends, "owner": "writer", "ttl_seconds": 15, "keys": 2}
    assert listed(app, "writer") == {"sessions": [expected], "next": None}
    assert session[16:] not in app.request("admin", "GET", "/sessions").text


def test_a_user_sees_its_own_sessions_and_cannot_count_unreadable_keys(app):
    own = open_session(app, "writer")
    app.request("admin", "PUT", f"/kv/secret?session={own}")
    app.store.write(encode_command(OpenSession(5000, 7, 100)), None, 1)  # from before --secure
    app.grant("reader", Permissions((ALL_KEYS,)))
    for user, expected in {
        "admin": [(None, 0), ("writer", 1)],  # derived numbers are below the random ones
        "writer": [(None, 0), ("writer", None)],
        "reader": [(None, 0)],
        "monitor": [],
    }.items():
        assert [(s["owner"], s["keys"]) for s in listed(app, user)["sessions"]] == expected


def test_pages_continue_after_a_session_that_was_closed(app):
    opened = [open_session(app, user) for _ in range(4) for user in ("writer", "reader")]
    sessions = sorted(opened[::2])
    first = listed(app, "writer", "?limit=2")
    app.request("writer", "DELETE", f"/sessions/{sessions[1]}")
    second = listed(app, "writer", f"?limit=2&after={first['next']}")
    found = [each["session"] for each in first["sessions"] + second["sessions"]]
    assert (found, second["next"]) == ([each[:16] for each in sessions], None)


@pytest.mark.parametrize("query", ["after=1", "after=" + "g" * 16, "limit=0", "owner=ann"])
def test_an_invalid_parameter_is_named(app, query):
    problem = listed(app, "admin", f"?{query}")
    assert problem["code"] == "bad_request"
    assert query.partition("=")[0] in problem["detail"]


def test_a_user_lists_the_locks_whose_keys_it_may_read(app):
    for name in ("app", "app/x", "apple"):
        session = open_session(app, "admin")
        app.request("admin", "PUT", f"/kv/{name}/{session[:16]}?session={session}")
    for query, names in {
        "readable=true": ["app", "app/x"],
        "readable=true&prefix=apple": [],
        "prefix=app/": ["app/x"],
    }.items():
        locks = app.request("reader", "GET", f"/locks?{query}").json["locks"]
        assert [lock["name"] for lock in locks] == names
