"""No dialog loses typed text to Escape, Back, a change of view or the end of a login."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from playwright.sync_api import expect

import anchor.console
from tests.console.access import dialog
from tests.support.cluster.secure import new_token
from tests.support.console.key_store import (
    editor,
    go,
    open_session,
    press,
    put,
    review_and_save,
    send,
    setting_field,
    start_editing,
    submit,
    token_with,
    value_of,
)
from tests.support.console.tabs import log_in

pytestmark = pytest.mark.system

TEXT = "typed-text"
PENCIL = "Open k in the editor"

# For each module that opens a dialog with a text field: the view, the clicks, and the field.
FORMS = {
    "views/keys/editor.js": [
        ("keys?key=typed/a/k", ["Edit"], "Value"),
        ("keys?prefix=typed/a/", ["New key"], "Key"),
    ],
    "views/keys/settings/editor.js": [("keys?prefix=typed/a/", ["Edit"], "Value of k")],
    "views/keys/settings/row.js": [("keys?prefix=typed/a/", ["Edit", PENCIL], "Value")],
    "views/keys/settings/comparison.js": [
        ("keys?prefix=typed/a/&compare=typed/b/", ["Copy k", "Copy 1 key to typed/b/"], "Message")
    ],
    "views/keys/prefix-pane.js": [("keys?prefix=typed/a/", ["Compare with…"], "Compare with")],
    "views/keys/deletion.js": [
        ("keys?key=typed/a/k", ["Delete"], "Message"),
        ("keys?prefix=typed/a/", ["Delete all"], "Message"),
    ],
    "views/history/undo-dialog.js": [("history?revision={revision}", ["Undo…"], "Message")],
    "views/locks/removal.js": [("locks?prefix=typed/", ["Break the lock of v"], "Message")],
    "views/access/actions.js": [
        ("access?user=typed-other", ["New user"], "Name"),
        ("access?user=typed-other", ["Edit permissions"], "Key or prefix"),
        ("access?user=typed-other", ["New token"], "Label"),
    ],
}
OTHER_MODULES = {
    "components/dialog.js",  # the question itself
    "frame/shortcuts.js",  # no field
    "main.js",  # only a pasted token, which must not outlast the page
    "views/access/effect.js",  # no field
    "views/access/write-dialog.js",  # opened by actions.js
    "views/cluster/bench.js",  # has its own test, because it asks only a restricted user
    "views/keys/saving.js",  # opened by the editors and the comparison
}


@pytest.fixture
def node(secure_cluster):
    return secure_cluster.nodes[0]


def end_login(page, node, user):
    """Revoke the tab's token, and log in again with another of the same user."""
    identifier = page.evaluate("async () => (await import('/ui/lib/api.js')).currentTokenId()")
    send(node, "DELETE", f"/tokens/{identifier}")
    page.evaluate("import('/ui/lib/api.js').then((api) => api.getJson('/whoami')).catch(() => {})")
    expect(page.get_by_label("Token", exact=True)).to_be_focused()
    expect(page.locator("dialog")).to_have_count(0)
    log_in(page, token_with(node, user))


def interrupt(page, node, user, field):
    """Interrupt the dialogs in every way, and check that all stay, with the text in the field."""
    count = page.locator("dialog").count()

    def expect_unchanged():
        expect(page.locator("dialog:modal")).to_have_count(count)
        expect(field).to_have_value(TEXT)

    page.keyboard.press("Escape")
    press(dialog(page, "Discard your changes?"), "Cancel")
    expect_unchanged()
    go(page, "usage")
    expect(page.locator("h1")).to_have_text("Usage")
    expect_unchanged()
    page.go_back()
    expect(page.locator("h1")).not_to_have_text("Usage")
    expect_unchanged()
    end_login(page, node, user)
    expect_unchanged()


def test_every_module_that_opens_a_dialog_is_listed():
    root = Path(anchor.console.__file__).with_name("static")
    opening = re.compile(r"\b(dialog|confirm|saveDialog|writeDialog)\(")
    found = {each for each in root.rglob("*.js") if opening.search(each.read_text())}
    assert {each.relative_to(root).as_posix() for each in found} == FORMS.keys() | OTHER_MODULES


def test_every_form_keeps_its_text(tabs, node):
    revision, session = put(node, "typed/a/k"), open_session(node)
    put(node, f"typed/lock/{session[:16]}", query=f"?session={session}")
    new_token(node, "typed-other", "typed/")
    page = tabs.open(node, "locks", token=token_with(node, "typist", admin=True))
    for view, clicks, label in (form for forms in FORMS.values() for form in forms):
        print(view, clicks)
        go(page, "none")  # The previous view may have a button of the same name.
        expect(page.locator("h1")).to_have_text("Not found")
        go(page, view.format(revision=revision))
        for name in clicks:
            control = page.get_by_role("button", name=name, exact=True)
            control.or_(page.get_by_role("checkbox", name=name, exact=True)).click()
        field = page.get_by_role("dialog").last.get_by_role("textbox", name=label, exact=True)
        field.fill(TEXT)
        interrupt(page, node, "typist", field)
        page.keyboard.press("Escape")
        press(dialog(page, "Discard your changes?"), "Discard")
        if PENCIL in clicks:
            expect(page.locator("dialog")).to_have_count(1)
            page.keyboard.press("Escape")
        expect(page.locator("dialog")).to_have_count(0)
    send(node, "DELETE", f"/sessions/{session}")


def test_the_editor_of_a_row_returns_its_text_to_the_table(tabs, node):
    put(node, "nested/k")
    token = new_token(node, "nester", "nested/")["token"]
    page = tabs.open(node, "keys?prefix=nested/", token=token)
    press(page, "Edit")
    press(page, PENCIL)
    field = page.get_by_role("textbox", name="Value", exact=True)
    field.fill(TEXT)
    interrupt(page, node, "nester", field)
    press(page, "Done")
    expect(setting_field(page, "k")).to_have_value(TEXT)

    press(page, "Add a key")
    press(page, "Open the new key in the editor")
    field.fill("new")
    press(page, "Done")
    page.get_by_label("Name", exact=True).fill("added")
    review_and_save(page)
    assert (value_of(node, "nested/k"), value_of(node, "nested/added")) == (TEXT.encode(), b"new")


def test_the_prefix_of_a_load_test_outlasts_its_view(tabs, node):
    token = new_token(node, "typed-bench", "typed/", sees_state=True)["token"]
    page = tabs.open(node, "cluster", token=token)
    press(page, "Run a load test")
    field = page.get_by_role("dialog").get_by_label("Prefix")
    field.fill(TEXT)
    interrupt(page, node, "typed-bench", field)
    press(page, "Continue")
    expect(page.get_by_role("dialog")).to_contain_text("Start the test again")


def test_one_key_press_loses_neither_a_token_nor_an_edit(tabs, node):
    new_token(node, "typed-once", "once/")
    put(node, "once/json", '{"a": 1}')
    page = tabs.open(node, "access?user=typed-once")
    press(page, "New token")
    press(page, "Create token")
    expect(page.locator(".access-token")).to_be_visible()
    page.keyboard.press("Escape")
    press(dialog(page, "Discard the token?"), "Cancel")
    submit(page, "Close")

    press(page, "Edit permissions")
    press(page, "Remove the rule")
    page.keyboard.press("Escape")
    submit(page, "Discard")

    start_editing(page, "once/json")
    press(page, "Indent JSON")
    page.keyboard.press("Escape")
    submit(page, "Discard")

    press(page, "New key")
    page.get_by_label("Key", exact=True).fill("once/new")
    page.keyboard.press("Enter")
    expect(editor(page)).to_be_focused()
    page.keyboard.insert_text(TEXT)
    submit(page, "Create")
    assert value_of(node, "once/new") == TEXT.encode()
