"""The Access view behind oauth2-proxy, which redirects a path with "//" even if it is encoded."""

import pytest
from playwright.sync_api import expect

from tests.console.access import fill_rule, take_token, user_on
from tests.support.console.key_store import press, send, submit
from tests.support.console.tabs import origin

pytestmark = pytest.mark.extended


@pytest.fixture
def page(site, tabs):
    """The view, for an administrator who has only the permissions of a group."""
    site.set_people({"ann@example.com": ["admins"]})
    send(site.node, "POST", "/users/corp%2Fadmins", b'{"grant": {"admin": true}}')
    page = site.log_in(tabs, "ann@example.com")
    page.get_by_role("link", name="Access").click()
    return page


def test_the_issuers_are_listed(site, page):
    issuers = page.get_by_role("table", name="Issuers")
    cells = ["corp", origin(site.provider), "anchor", "email", "groups"]
    expect(issuers.get_by_role("cell")).to_have_text(cells)
    expect(page.locator(".access-heading h2")).to_have_text("admin")
    expect(page.locator(".access-users")).to_contain_text("corp/admins")


def test_a_blocked_name_is_listed_until_it_is_unblocked(site, page):
    send(site.node, "DELETE", "/users/corp:team%2F%2Fbob")
    blocked = page.get_by_role("table", name="Blocked")
    expect(blocked).to_contain_text("corp:team//bob")
    blocked.get_by_role("button", name="Unblock").click()
    page.get_by_role("dialog").get_by_role("button", name="Unblock").click()
    expect(blocked).to_have_count(0)


def test_groups_whose_names_differ_only_in_a_slash_are_managed_separately(site, page):
    for name in ("corp/ops", "corp//ops"):
        press(page, "New user")
        form = page.get_by_role("dialog")
        form.get_by_label("Name").fill(name)
        fill_rule(form, "Prefix", name)
        press(form, "Create user")
        take_token(page, name)
        expect(page.locator(".access-heading h2")).to_have_text(name)
    press(page, "Edit permissions")
    page.get_by_role("dialog").get_by_label("Write").check()
    press(page, "Save")
    submit(page, "Change access")
    assert user_on(site.node, "corp//ops")["write"] == [{"prefix": "corp//ops"}]

    press(page, "Delete user")
    submit(page, "Delete")
    assert user_on(site.node, "corp//ops") is None
    assert user_on(site.node, "corp/ops")["write"] == []
