"""Presses each button that writes in Access, Locks and the load test, and checks what is stored.

The views Services and Rollouts, and the table of members, have no such button.
"""

import json
import re

import pytest
from playwright.sync_api import expect

from tests.console.access import dialog, fill_rule, take_token, user_on
from tests.console.clusters import post
from tests.console.toasts import record_toasts
from tests.support.cluster.secure import new_token, request_as
from tests.support.console.key_store import open_session, press, put, send, submit, value_of
from tests.support.security.issuers import FakeIssuer

pytestmark = pytest.mark.system

IN_DOUBT = "may or may not have been made"


@pytest.fixture
def node(secure_cluster):
    return secure_cluster.nodes[0]


def lines(question, title):
    return question.get_by_role("list", name=title).get_by_role("listitem")


def start_new_token(page, name):
    """The view shows the previous user until it has loaded the one that was just created."""
    expect(page.locator(".access-heading h2")).to_have_text(name)
    press(page, "New token")


def lose_response(page, label, *, arrives=True):
    """Confirm the top dialog, and disconnect the page at its write until it admits the doubt."""
    lost = []

    def disconnect(route):
        if not lost and route.request.method == "GET":
            route.continue_()
            return
        if not lost and arrives:
            assert route.fetch().ok
        lost.append(route.request)
        route.abort()

    pattern = re.compile("/(users|tokens|txn)")
    page.route(pattern, disconnect)
    press(page.get_by_role("dialog").last, label)
    expect(page.get_by_text(IN_DOUBT)).to_be_visible()
    page.unroute(pattern)
    expect(page.get_by_text(IN_DOUBT)).to_be_hidden()


@pytest.fixture(params=["received", "lost"])
def confirm(request):
    """Return a function that confirms a dialog, whose response is then received or lost."""
    return submit if request.param == "received" else lose_response


def test_a_user_and_its_tokens_are_created(tabs, node):
    page = tabs.open(node, "access")
    press(page, "New user")
    page.get_by_label("Name").fill("buttons-new")
    page.get_by_label("Administrator", exact=True).check()
    press(page, "Create user")
    press(dialog(page, "Make buttons-new an administrator?"), "Cancel")
    page.get_by_label("Administrator", exact=True).uncheck()
    fill_rule(page, "All keys", "", write=True)
    press(page, "Create user")
    question = dialog(page, "Change the access of buttons-new?")
    expect(lines(question, "Gains")).to_have_text(["Read all keys", "Write all keys"])
    press(question, "Cancel")
    fill_rule(page, "Prefix", "buttons/")
    press(page, "Create user")
    assert request_as(node, take_token(page, "buttons-new"), "GET", "/kv/buttons/none") == 404

    start_new_token(page, "buttons-new")
    page.get_by_label("Expires after").fill("never")
    press(page, "Create token")
    assert request_as(node, take_token(page, "buttons-new"), "GET", "/status") == 403
    assert [bool(each.get("expires")) for each in user_on(node, "buttons-new")["tokens"]] == [0, 0]

    press(page, "New user")
    page.get_by_label("Name").fill("buttons-admin")
    page.get_by_label("Administrator", exact=True).check()
    page.get_by_label("Create a token").uncheck()
    press(page, "Create user")
    submit(page, "Make administrator")
    user = user_on(node, "buttons-admin")
    assert (user["admin"], user["tokens"]) == (True, [])


def test_a_form_outlasts_back_and_sends_nothing_after_cancel(tabs, node):
    page = tabs.open(node, "locks")
    page.get_by_role("link", name="Access").click()
    press(page, "New user")
    page.get_by_label("Name").fill("buttons-cancelled")
    fill_rule(page, "Prefix", "buttons/")
    page.go_back()
    expect(page.locator("h1")).to_contain_text("Locks")
    held = []
    page.route("**/users**", lambda route: held.append(route))  # noqa: PLW0108 - needs attributes
    with page.expect_request("**/users"):
        press(page, "Create user")
    press(page, "Cancel")
    submit(page, "Discard")
    with page.expect_response("**/users"):
        held[0].continue_()
    page.wait_for_event("requestfinished", lambda request: request.url.endswith("/whoami"))
    assert [route.request.method for route in held] == ["GET"]


def test_a_token_whose_response_is_lost_is_named(tabs, node):
    page = tabs.open(node, "access")
    press(page, "New user")
    page.get_by_label("Name").fill("buttons-lost")
    fill_rule(page, "Prefix", "buttons/")
    lose_response(page, "Create user", arrives=False)
    expect(page.get_by_role("alert")).to_contain_text("The change is not stored; try again")
    assert user_on(node, "buttons-lost") is None

    known = set()
    for label in ("Create user", "Create token"):
        lose_response(page, label)
        (new,) = {each["id"] for each in user_on(node, "buttons-lost")["tokens"]} - known
        expect(dialog(page, "The token cannot be shown")).to_contain_text(new)
        known.add(new)
        submit(page, "Close")
        start_new_token(page, "buttons-lost")


def test_an_edit_shows_its_effect_and_is_stored(tabs, node, confirm):
    new_token(node, "buttons-edit", "prod/", "prod/db/", "staging/")
    page = tabs.open(node, "access?user=buttons-edit")
    expect_toast = record_toasts(page)
    press(page, "Edit permissions")
    page.get_by_role("button", name="Remove the rule").nth(1).click()
    fill_rule(page, "All keys", "")
    press(page, "Save")
    question = dialog(page, "Change the access of buttons-edit?")
    gain = "Read all keys (so far only prod/*, staging/*)"
    expect(lines(question, "Gains")).to_have_text([gain])
    expect(lines(question, "Loses")).to_have_text(["Write staging/*"])
    expect(lines(question, "Keeps")).to_contain_text(["prod/db/* (through the rule for prod/*)"])

    post(node, "/users/buttons-edit", {"revoke": {"write": [{"prefix": "prod/"}]}})
    press(question, "Change access")
    expect(page.get_by_role("alert")).to_contain_text("has just changed")
    press(page, "Save")
    expect(lines(question, "Loses")).to_have_text(["Write prod/db/*", "Write staging/*"])
    confirm(page, "Change access")
    expect_toast("Saved.")
    user = user_on(node, "buttons-edit")
    assert (user["read"], user["write"]) == ([{"prefix": "prod/"}, {"prefix": ""}], [])
    send(node, "DELETE", "/users/buttons-edit")


def test_a_token_is_revoked_and_its_user_is_deleted_and_unblocked(tabs, node, confirm):
    issuer, name = FakeIssuer(), "buttons:ann"
    settings = {"url": issuer.url, "audiences": ["buttons"], "keys": issuer.key_set}
    send(node, "PUT", "/issuers/buttons", json.dumps(settings).encode())
    created = post(node, f"/users/{name}/tokens", {"label": "the nightly deployment of the shop"})
    page = tabs.open(node, f"access?user={name}", phone=True)
    expect_toast = record_toasts(page)

    def blocked():
        return json.loads(send(node, "GET", "/users")[1])["blocked"]

    expect(page.get_by_role("button", name="Revoke")).to_be_visible()
    assert page.locator(".access-details .table-scroll").evaluate(
        "box => box.scrollWidth <= box.clientWidth"
    )
    press(page, f"Revoke {created['id']}")
    expect(page.get_by_role("dialog")).to_contain_text("cannot be undone")
    confirm(page, "Revoke")
    expect_toast("Revoked.")
    assert request_as(node, created["token"], "GET", "/whoami") == 401

    press(page, "Delete user")
    expect(page.get_by_role("dialog")).to_contain_text("cannot be undone")
    confirm(page, "Delete")
    expect_toast(f"Deleted {name}.")
    assert (user_on(node, name), blocked()) == (None, [name])

    press(page, "Unblock")
    confirm(page, "Unblock")
    expect_toast("Unblocked.")
    assert blocked() == []
    send(node, "DELETE", "/issuers/buttons")


def test_a_waiter_is_removed_and_a_lock_is_broken(tabs, node, confirm):
    sessions = {client: open_session(node) for client in ("holder", "waiter")}
    keys = {client: f"buttons/lock/{session[:16]}" for client, session in sessions.items()}
    for client, session in sessions.items():
        put(node, keys[client], client, f"?session={session}")
    page = tabs.open(node, "locks?prefix=buttons/")
    expect_toast = record_toasts(page)
    for client, opener, label, report in (
        ("waiter", "Remove waiter from the queue", "Remove waiter", "Removed the waiter."),
        ("holder", "Break the lock of holder", "Break lock", "Broke the lock."),
    ):
        press(page, opener)
        expect(page.get_by_role("dialog")).to_contain_text("cannot be undone")
        assert value_of(node, keys[client]) == client.encode()
        confirm(page, label)
        expect_toast(report)
        assert value_of(node, keys[client]) is None
        send(node, "DELETE", f"/sessions/{sessions[client]}")


def test_a_load_test_writes_and_deletes_its_keys(tabs, node):
    def shorten(route):
        fields = route.request.post_data_json | {"duration_seconds": 0.2, "clients": 1}
        route.continue_(post_data=json.dumps(fields))

    token = new_token(node, "buttons-bench", "buttons-bench/", sees_state=True)["token"]
    page = tabs.open(node, "cluster", token=token)
    page.route("**/bench", shorten)
    before = put(node, "buttons/before-the-test")
    press(page, "Run a load test")
    page.get_by_label("Prefix").fill("buttons-bench/")
    press(page, "Continue")
    press(page, "Run the test")
    expect(page.get_by_role("region", name="Writes", exact=True)).to_be_visible()
    assert put(node, "buttons/after-the-test") > before + 2
    assert json.loads(send(node, "GET", "/kv?prefix=buttons-bench/")[1])["entries"] == []

    press(page, "Run a load test")
    page.get_by_label("Prefix").fill("buttons-bench/")
    press(page, "Continue")
    expect(dialog(page, "Run a load test?")).to_be_visible()
    page.route("**/bench", lambda route: route.abort())
    press(page, "Run the test")
    expect(page.get_by_text("How far the test got is unknown")).to_be_visible()


def test_the_forms_name_their_fields_and_what_is_lost(tabs, node):
    grant = {"read": [{"prefix": "named/"}], "label": "Nightly Export"}
    identifier = post(node, "/users/buttons-named/tokens", grant)["id"]
    page = tabs.open(node, "access?user=buttons-named")
    for text in ("nightly exp", "no such label", identifier[:8]):
        page.get_by_label("Search users").fill(text)
        found = [] if text.startswith("no ") else ["buttons-named"]
        expect(page.locator(".access-name")).to_have_text(found)

    press(page, f"Revoke {identifier}")
    described = re.compile("Nightly Export(Not used since|Last use unknown)")  # if a member is slow
    expect(page.get_by_role("dialog")).to_contain_text(described)
    submit(page, "Cancel")
    press(page, "Delete user")
    expect(lines(page.get_by_role("dialog"), "Loses")).to_have_text(["Read named/*"])
    submit(page, "Cancel")
    press(page, "New token")
    page.get_by_label("Expires after").fill("3x")
    press(page, "Create token")
    expect(page.get_by_role("alert")).to_contain_text("token's TTL is not a duration")
