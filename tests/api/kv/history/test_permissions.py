"""Callers see only the history of keys that they may read."""

import json

import pytest

from anchor.fsm import wall_suffix
from anchor.security.access_policy import NO_CALLER, current_caller
from anchor.security.permissions import Permissions, prefix_range
from tests.support.api.secured_app import SecuredApp
from tests.support.api.stores import running_store

TARGETS = ["/history?values=true", "/history?order=desc", "/diff?from=1"]


@pytest.fixture(autouse=True)
def _without_caller():
    yield
    current_caller.set(NO_CALLER)


def app_with(store, hidden_keys):
    store.node.replica.wall_clock.suffix = lambda: wall_suffix(1e9)  # the same on every node
    app = SecuredApp(store)
    for value in "12":
        puts = [{"put": key, "value": value} for key in ("app/a", *hidden_keys, "app/z")]
        assert app.request("admin", "POST", "/txn", json.dumps({"then": puts})).status_code == 200
    return app


def all_pages(app, user, target):
    pages = [app.request(user, "GET", target).json]
    while pages[-1]["next"] is not None:
        pages.append(app.request(user, "GET", f"{target}&after={pages[-1]['next']}").json)
    return pages


@pytest.mark.costly
@pytest.mark.parametrize("target", TARGETS)
def test_no_page_or_cursor_depends_on_the_keys_that_are_hidden(store, target):
    target += "&readable=true&limit=1"
    with_secrets = app_with(store, ["a", "app0", "secret"])
    pages = all_pages(with_secrets, "reader", target)
    with running_store() as plain:
        assert pages == all_pages(app_with(plain, []), "reader", target)
    assert len(pages) >= 3
    assert all(page["restricted"] for page in pages)
    assert "secret" in json.dumps(all_pages(with_secrets, "admin", target))
    assert not with_secrets.request("reader", "GET", f"{target}&prefix=app/").json["restricted"]


@pytest.mark.parametrize("target", TARGETS)
def test_another_users_cursor_grants_nothing(store, target):
    app = app_with(store, ["a", "secret"])
    target += "&after=" + app.request("admin", "GET", f"{target}&limit=1").json["next"]
    assert app.request("reader", "GET", target).status_code == 403
    assert '"key"' not in app.request("sender", "GET", f"{target}&readable=true").text


@pytest.mark.parametrize("target", TARGETS)
@pytest.mark.parametrize(("selection", "status"), [("prefix=app/", 403), ("readable=true", 200)])
def test_a_permission_that_is_revoked_during_the_read_applies_to_it(
    store, target, selection, status
):
    app = app_with(store, [])

    def revoke(_key):
        app.store.before = lambda _key: None
        app.grant("reader", Permissions((prefix_range(b"app/z"),)))

    app.store.before = revoke
    response = app.request("reader", "GET", f"{target}&{selection}")
    assert response.status_code == status
    assert "app/a" not in response.text
    assert ("app/z" in response.text) == (status == 200)
