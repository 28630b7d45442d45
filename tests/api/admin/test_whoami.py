"""``GET /whoami`` for every kind of caller."""

from __future__ import annotations

from falcon.testing import TestClient

from anchor.api.app import create_app
from anchor.security.access_policy import Policy
from anchor.security.permissions import Permissions, prefix_range
from anchor.security.users import ROLE, USER, User, encode_role
from tests.support.api.secured_app import SecuredApp
from tests.support.api.users import as_plain_node
from tests.support.security.issuers import FakeIssuer

EVERYTHING = {"read": [{"prefix": ""}], "write": [{"prefix": ""}]}
EVERYTHING |= {"state": True, "compact": True, "admin": True}


def whoami(app, user):
    return app.request(user, "GET", "/whoami").json


def test_an_open_or_permissive_node_needs_no_login(store):
    expected = {"secure": False, "login_required": False, "user": None, "permissions": EVERYTHING}
    assert TestClient(create_app(as_plain_node(store))).simulate_get("/whoami").json == expected
    assert whoami(SecuredApp(store, Policy(is_permissive=True)), None) == expected | {
        "secure": True
    }


def test_a_secure_node_tells_an_anonymous_caller_only_to_log_in(store):
    app = SecuredApp(store)
    expected = {"secure": True, "login_required": True, "user": None, "permissions": None}
    assert whoami(app, None) == expected
    assert whoami(app, "admin") == expected | {"user": "admin", "permissions": EVERYTHING}
    assert whoami(app, "wrong")["code"] == "unauthenticated"


def test_roles_are_included_and_adjacent_prefixes_stay_apart(store):
    app = SecuredApp(store)
    app.set_access(ROLE + b"r", encode_role(Permissions((prefix_range(b"a2"),), sees_state=True)))
    app.set_access(USER + b"reader", User(Permissions((prefix_range(b"a1"),)), ("r",)).encode())
    assert whoami(app, "reader")["permissions"] == {
        "read": [{"prefix": "a1"}, {"prefix": "a2"}],
        "write": [],
        "state": True,
        "compact": False,
        "admin": False,
    }


def test_a_token_that_this_node_has_not_applied_yet_is_accepted(store):
    app = SecuredApp(store)

    def catch_up(_key):
        app.store.before = lambda _: None
        app.add_user("new", Permissions())

    app.store.before = catch_up
    assert whoami(app, "new")["user"] == "new"


def test_a_jwt_is_reported_even_if_it_is_rejected(store):
    app = SecuredApp(store)
    assert "jwt" not in whoami(app, FakeIssuer().token())  # The console then shows its form.
    app.set_access(*FakeIssuer().record())
    rejection = whoami(app, FakeIssuer().token())
    assert (rejection["code"], rejection["jwt"]) == ("unauthenticated", True)
    assert "jwt" not in whoami(app, "wrong")
