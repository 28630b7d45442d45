"""An unsaved value outlasts changes of the login, and only its author sees it."""

from __future__ import annotations

import pytest
from playwright.sync_api import expect

from tests.support.cluster.secure import new_token
from tests.support.console.key_store import (
    editor,
    press,
    put,
    send,
    start_editing,
    submit,
    value_of,
)
from tests.support.console.tabs import log_in

pytestmark = pytest.mark.system


@pytest.fixture
def node(secure_cluster):
    return secure_cluster.nodes[0]


def draft_until_logged_out(tabs, node, user, text):
    """Return a tab whose token was revoked while the user edited ``drafts/USER.yaml``."""
    put(node, f"drafts/{user}.yaml", "db: 1")
    created = new_token(node, user, "drafts/")
    page = tabs.open(node, "keys", token=created["token"])
    start_editing(page, f"drafts/{user}.yaml")
    editor(page).fill(text)
    send(node, "DELETE", f"/tokens/{created['id']}")
    expect(page.get_by_label("Token")).to_be_focused()
    expect(page.locator("dialog, textarea")).to_have_count(0)
    return page


def test_a_draft_returns_after_a_login_and_overwrites_no_unseen_change(tabs, node):
    page = draft_until_logged_out(tabs, node, "drafter", "db: 1\ndb: 2")
    put(node, "drafts/drafter.yaml", "db: 3")
    log_in(page, new_token(node, "drafter", "drafts/")["token"])
    expect(editor(page)).to_be_focused()
    press(page, "Review")
    expect(page.get_by_text("The value repeats a key: line 2")).to_be_visible()
    page.get_by_label("Save it anyway").check()
    press(page, "Save")
    page.get_by_label("Overwrite the stored value").check()
    page.get_by_label("Save it anyway").check()
    submit(page, "Save")
    assert value_of(node, "drafts/drafter.yaml") == b"db: 1\ndb: 2"


def test_a_new_login_removes_the_error_of_the_previous_one(tabs, node):
    created = new_token(node, "denied", "drafts/")
    page = tabs.open(node, "keys", token=created["token"])
    press(page, "New key")
    page.get_by_label("Key", exact=True).fill("denied")
    press(page, "Create")
    expect(page.get_by_text("You need read and write permission")).to_be_visible()
    send(node, "DELETE", f"/tokens/{created['id']}")
    expect(page.get_by_label("Token")).to_be_focused()
    log_in(page, new_token(node, "denied", "drafts/")["token"])
    expect(page.get_by_role("dialog")).not_to_contain_text("You need")


def test_the_login_of_another_user_discards_a_draft(tabs, node):
    page = draft_until_logged_out(tabs, node, "leaver", "db: secret")
    for token in (node.token, new_token(node, "leaver", "drafts/")["token"]):
        log_in(page, token)
        expect(page.locator(".keys-title")).to_be_visible()
        expect(page.locator("dialog, textarea")).to_have_count(0)
        press(page, "Log out")


def test_a_draft_outlasts_a_grant_and_can_use_it(tabs, node):
    page = tabs.open(node, "keys", token=new_token(node, "grantee", "drafts/")["token"])
    press(page, "New key")
    page.get_by_label("Key", exact=True).fill("granted")
    editor(page).fill("mine")
    press(page, "Create")
    expect(page.get_by_text("You need read and write permission")).to_be_visible()
    grant = b'{"state": true, "read": [{"key": "granted"}], "write": [{"key": "granted"}]}'
    send(node, "POST", "/users/grantee", b'{"grant": %b}' % grant)
    expect(page.locator("nav")).to_contain_text("Cluster")
    submit(page, "Create")
    assert value_of(node, "granted") == b"mine"
