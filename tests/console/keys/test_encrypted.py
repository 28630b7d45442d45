"""The console marks encrypted values, and asks before plain text replaces one."""

from __future__ import annotations

import pytest
from playwright.sync_api import expect

from anchor.client.encryption import encrypt, new_key_pair
from tests.support.ciphertexts import ENCRYPTED, ROTATED
from tests.support.console.key_store import editor, go, press, put, start_editing, submit, value_of
from tests.support.markers import MARKER, places_with_marker

pytestmark = pytest.mark.extended


@pytest.fixture
def node(cluster):
    return cluster.nodes[0]


def expect_question(page, button="Save", consent="Save it anyway"):
    press(page, button)
    expect(page.get_by_label(consent)).to_be_focused()


def test_no_page_has_the_plain_text_of_a_secret(tabs, node):
    key = "encrypted/marker"
    revision = put(node, key, encrypt(MARKER, [new_key_pair()[1]]))
    page = tabs.open(node, f"keys?key={key}")
    expect(page.locator(".keys-toolbar")).to_contain_text("Encrypted")
    seen = {"keys": page.content().encode()}
    go(page, f"history?revision={revision}")
    expect(page.locator(".diff")).to_contain_text("encrypted")
    seen["history"] = page.content().encode()
    seen["storage"] = page.evaluate("JSON.stringify([localStorage, sessionStorage])").encode()
    assert not places_with_marker(seen)


def test_typed_text_reaches_no_node_without_consent(tabs, node):
    key = "encrypted/typed"
    put(node, key, ENCRYPTED)
    page = tabs.open(node, f"keys?key={key}")
    expect(page.locator(".keys-toolbar")).to_contain_text("Encrypted")
    posts = []
    page.on("request", lambda request: request.method == "POST" and posts.append(request.url))
    start_editing(page, key)
    for text in (f"{ENCRYPTED.decode()}hunter2", '{"password": "hunter2"}'):
        editor(page).fill(text)
        press(page, "Review")
        expect(page.get_by_role("alert")).to_contain_text("without encryption")
        expect_question(page)
        press(page.get_by_role("dialog"), "Edit")
    # This button appears after the syntax check would have run.
    expect(page.get_by_role("button", name="Indent JSON")).to_be_visible()
    press(page, "Review")
    page.get_by_label("Save it anyway").check()
    submit(page, "Save")
    assert [url.rpartition("/")[2] for url in posts] == ["txn"]
    assert value_of(node, key) == text.encode()
    expect(page.locator(".keys-toolbar")).not_to_contain_text("Encrypted")


def test_a_key_that_is_encrypted_during_an_edit_needs_consent(tabs, node):
    key = "encrypted/meanwhile"
    put(node, key, "plain")
    page = tabs.open(node, "keys")
    start_editing(page, key)
    editor(page).fill("hunter2")
    put(node, key, ENCRYPTED)
    expect(page.get_by_role("dialog")).to_contain_text("This key was changed")
    press(page, "Review")
    page.get_by_label("Overwrite the stored value").check()
    expect_question(page)
    assert value_of(node, key) == ENCRYPTED


def test_only_a_return_to_plain_text_needs_consent(tabs, node):
    key = "encrypted/history.json"
    put(node, key, '"hunter2"')
    page = tabs.open(node, f"history?revision={put(node, key, ENCRYPTED)}")
    expect(page.locator(".diff .line")).to_have_text(["(not encrypted)", "(encrypted)"])
    press(page, "Restore “Before”…")
    expect_question(page)
    submit(page, "Cancel")
    press(page, "Undo…")
    expect_question(page, "Change 1 key", "Store plain text")
    assert value_of(node, key) == ENCRYPTED
    page.get_by_label("Store plain text").check()
    submit(page, "Change 1 key")
    assert value_of(node, key) == b'"hunter2"'

    press(page, "Restore “After”…")
    submit(page, "Save")
    go(page, f"history?revision={put(node, key, ROTATED)}")
    expect(page.locator(".diff .line")).to_have_text(["(encrypted)", "(encrypted, changed)"])
    press(page, "Undo…")
    submit(page, "Change 1 key")
    assert value_of(node, key) == ENCRYPTED
