"""The Access view: users, permissions and tokens."""

import json
import re
from contextlib import closing

import pytest
from playwright.sync_api import expect

from tests.console.access import dialog, fill_rule, take_token, user_on
from tests.console.clusters import cluster_with_tokens
from tests.support.cluster.secure import new_token, request_as
from tests.support.console.tabs import MARKUP, assert_fits

pytestmark = pytest.mark.extended


def change(node, name, **fields):
    assert node.request("POST", f"/users/{name}", json.dumps(fields).encode())[0] == 200


def click(scope, name):
    scope.get_by_role("button", name=name, exact=True).click()


def test_a_user_is_created_with_a_token_that_is_shown_once_and_is_deleted(tabs, secure_cluster):
    node = secure_cluster.nodes[0]
    page = tabs.open(node, "access")
    click(page, "New user")
    form = dialog(page, "New user")
    for name, rule, error in (
        ("..", "", "A name starts with a letter"),
        ("team/access:new", "", "A rule has no prefix"),
        ("admin", "access/", "The user admin already exists"),
        ("team/access:new", "access/ ", "Remove the stray space from “access/ ”"),
        ("team/access:new", " access/", "Remove the stray space"),
        ("team/access:new", "access/*/db", "There are no wildcards"),
        ("team/access:new", "access/*", "There are no wildcards"),
    ):
        form.get_by_label("Name").fill(name)
        fill_rule(form, "Prefix", rule)
        page.get_by_label("Name").press("Enter")
        expect(form.get_by_role("alert")).to_contain_text(error)
    fill_rule(form, "Prefix", f"access/{MARKUP}", write=True)
    click(form, "Add a rule")
    fill_rule(form, "Key", r"access/\xff")
    form.get_by_label("See the state").check()
    click(form, "Create user")
    token = take_token(page, "team/access:new")
    user, prefix = user_on(node, "team/access:new"), {"prefix": f"access/{MARKUP}"}
    assert user["read"] == [prefix, {"key": "YWNjZXNzL/8=", "encoding": "base64"}]
    assert (user["write"], user["state"], user["admin"]) == ([prefix], True, False)
    assert request_as(node, token, "GET", "/kv/access/%FF") == 404
    page.reload()
    rules = page.get_by_role("table", name="Permissions on keys").locator("tbody tr")
    expect(rules).to_have_text([f"access/{MARKUP}*YesYes", r"access/\xffYesNo"])

    click(page, "New token")
    dialog(page, "New token").get_by_label("Label").fill(MARKUP)
    dialog(page, "New token").get_by_label("Expires after").fill("30")
    click(dialog(page, "New token"), "Create token")
    expect(page.get_by_role("alert")).to_contain_text("“30” needs a number and a unit")
    dialog(page, "New token").get_by_label("Expires after").fill("30d")
    click(dialog(page, "New token"), "Create token")
    second = take_token(page, "team/access:new")
    tokens = page.get_by_role("table", name="Tokens").locator("tbody tr")
    expect(tokens.filter(has_text=MARKUP)).to_contain_text(re.compile(r"in (29|30) d"))
    first_id = user["tokens"][0]["id"]
    click(page, f"Revoke {first_id}")
    page.keyboard.press("Enter")  # The focus starts on Cancel.
    assert request_as(node, token, "GET", "/status") == 200
    click(page, f"Revoke {first_id}")
    click(dialog(page, "Revoke the token"), "Revoke")
    expect(page.get_by_text(first_id)).to_have_count(0)
    assert [request_as(node, each, "GET", "/status") for each in (token, second)] == [401, 200]

    click(page, "Delete user")
    expect(dialog(page, "Delete team/access:new?")).to_contain_text("revokes its 1 token")
    click(page, "Delete")
    expect(page.get_by_role("link", name="team/access:new")).to_have_count(0)
    assert request_as(node, second, "GET", "/status") == 401


def test_an_edit_confirms_what_it_revokes_and_keeps_concurrent_changes(tabs, secure_cluster):
    node = secure_cluster.nodes[1]
    a, b, c = ({"prefix": f"access/{name}/"} for name in "abc")
    change(node, "access-edited", grant={"read": [a, b], "write": [a, b], "compact": True})
    page = tabs.open(node, "access?user=access-edited", phone=True)
    expect(page.get_by_text("No tokens")).to_be_visible()
    click(page, "Edit permissions")
    form = dialog(page, "Permissions of")
    form.get_by_role("button", name="Remove the rule").first.click()
    fill_rule(form, "Prefix", "", read=False)
    click(form, "Save")
    expect(form.get_by_role("alert")).to_contain_text("Choose Read or Write for access/b/")
    fill_rule(form, "All keys", "")
    change(node, "access-edited", grant={"write": [c]}, revoke={"read": [a]})
    click(form, "Save")
    question = dialog(page, "Change the access of access-edited?")
    losses = ["Write access/a/*", "Write access/b/*"]
    expect(question.get_by_role("list", name="Loses").get_by_role("listitem")).to_have_text(losses)
    click(question, "Cancel")
    assert user_on(node, "access-edited")["read"] == [b]
    click(form, "Save")
    click(question, "Change access")
    expect(page.get_by_role("cell", name="all keys")).to_be_visible()
    user = user_on(node, "access-edited")
    assert (user["read"], user["write"], user["compact"]) == ([{"prefix": ""}], [c], True)
    assert_fits(page)

    click(page, "Edit permissions")
    assert node.request("DELETE", "/users/access-edited")[0] == 200
    click(form, "Save")
    expect(form.get_by_role("alert")).to_contain_text("There is no user access-edited")
    assert user_on(node, "access-edited") is None
    click(form, "Cancel")
    page.get_by_role("link", name="All users").click()
    page.get_by_label("Search users").fill("no such name")
    expect(page.get_by_text("No user matches")).to_be_visible()


def test_the_last_administrator_stays_and_other_users_cannot_see_the_view(
    tabs, tmp_path, monkeypatch
):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    with cluster_with_tokens(tmp_path, 1) as cluster:
        (node,) = cluster.nodes
        other = tabs.open(node, "access", token=new_token(node, "ann", "a/")["token"])
        expect(other.get_by_text("Permission needed")).to_be_visible()
        expect(other.get_by_role("link", name="Access")).to_have_count(0)
        page = tabs.open(node, "access")
        own = page.get_by_role("row").filter(has_text="this login").get_by_role("button")
        own.click()
        expect(page.get_by_role("dialog")).to_contain_text("will be logged out")
        click(page, "Revoke")
        expect(page.get_by_role("dialog")).to_contain_text("would remove the last administrator")
        click(page, "Cancel")
        page.get_by_role("link", name="ann").click()
        click(page, "Edit permissions")
        page.get_by_label("Administrator", exact=True).check()
        click(page, "Save")
        click(page, "Make administrator")
        expect(other.get_by_role("button", name="New user")).to_be_visible()
        page.go_back()
        own.click()
        click(page, "Revoke")
        expect(page.get_by_label("Token", exact=True)).to_be_visible()


def test_a_token_shows_its_last_use_and_its_watches(tabs, secure_cluster):
    node = secure_cluster.nodes[0]
    used, idle = (new_token(node, "access-usage", "usage/") for _ in range(2))
    with closing(node.connection(60)) as watch:
        watch.request("GET", "/watch?key=usage/k", None, {"Authorization": used["token"]})
        with watch.getresponse():
            page = tabs.open(node, "access?user=access-usage")
            rows = page.get_by_role("table", name="Tokens").get_by_role("row")
            held = re.compile("Used .* from 127.0.0.1Held by 1 watch from 127.0.0.1")
            expect(rows.filter(has_text=used["id"])).to_contain_text(held)
    expect(rows.filter(has_text=idle["id"])).to_contain_text("Not used since")

    def after_a_restart(route):
        listing = route.fetch().json()
        for token in (token for user in listing["users"] for token in user["tokens"]):
            token["usage"]["known_since"] = (token["usage"]["last_used"] or 0) + 1
        route.fulfill(json=listing)

    page.route(re.compile(r"/users\?usage"), after_a_restart)
    earlier = "from 127.0.0.1, or later, but not since"
    expect(rows.filter(has_text=used["id"])).to_contain_text(earlier)

    def without_a_member(route):
        listing = route.fetch().json()
        for token in (token for user in listing["users"] for token in user["tokens"]):
            token["usage"]["known_since"] = None
        route.fulfill(json=listing | {"missing": [{"id": "node9", "detail": "it is down"}]})

    page.route(re.compile(r"/users\?usage"), without_a_member)
    expect(rows.filter(has_text=idle["id"])).to_contain_text("Last use unknown")
    expect(rows.filter(has_text=used["id"])).to_contain_text("or later")
    expect(page.get_by_text("The use of tokens on node9 is unknown: it is down.")).to_be_visible()
    page.unroute_all(behavior="wait")


def test_an_open_node_explains_how_to_enable_access_control(tabs, cluster):
    page = tabs.open(cluster.nodes[0], "access", phone=True)
    expect(page.get_by_role("heading", name="Access control is off")).to_be_visible()
    expect(page.get_by_text("anchor.pyz secure new")).to_be_visible()
    expect(page.get_by_role("button", name="New user")).to_have_count(0)
    assert_fits(page)
