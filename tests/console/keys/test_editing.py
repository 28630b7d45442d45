"""Creating, editing and deleting keys."""

from __future__ import annotations

import pytest
from playwright.sync_api import expect

from tests.support.console.key_store import (
    delete,
    editor,
    ends_of,
    open_session,
    press,
    put,
    put_all,
    review_and_save,
    row,
    shown_value,
    start_editing,
    submit,
    value_of,
)
from tests.support.console.tabs import MARKUP

pytestmark = pytest.mark.extended

ODD_KEYS = {
    "..": b"..",
    "odd/../a//b/./ %2F+?x=1#y&": b"odd/../a//b/./ %2F+?x=1#y&",
    f"odd/{MARKUP}/": f"odd/{MARKUP}/".encode(),
    r"odd/é\xff\x00\x0a/\x5cx41\n": "odd/é".encode() + b"\xff\x00\n/\\x41\\n",
}


@pytest.fixture
def node(cluster):
    return cluster.nodes[0]


def test_any_key_can_be_created_linked_to_and_deleted(tabs, node):
    page = tabs.open(node, "keys")
    for spelling, key in ODD_KEYS.items():
        press(page, "New key")
        page.get_by_label("Key", exact=True).fill(spelling)
        editor(page).fill(spelling)
        submit(page, "Create")
        assert value_of(node, key) == spelling.encode()
        page.reload()
        expect(shown_value(page)).to_have_text(spelling)
        selected = page.get_by_role("treeitem", selected=True)
        expect(selected.locator(".keys-name")).to_have_attribute("title", spelling)
        press(page, "Delete")
        expect(page.get_by_role("button", name="Cancel")).to_be_focused()
        assert value_of(node, key) is not None
        submit(page, "Delete")
        assert value_of(node, key) is None


def test_an_edit_changes_only_the_bytes_that_were_typed(tabs, node):
    values = {
        "crlf": (b"\xef\xbb\xbfa\r\nb\r\n", "c\n", b"c\r\n"),
        "mixed": (b"\na\r\nb\rc\\x41\n", "d", b"d"),
        "json": (b'{"n":12345678901234567890, "f":1.0e3}', " ", b" "),
        "binary": (b"\x00\xff\r\n", " 7f", b"\x7f"),
    }
    page = tabs.open(node, "keys")
    for name, (value, typed, added) in values.items():
        put(node, f"bytes/{name}", value)
        start_editing(page, f"bytes/{name}")
        editor(page).press("Control+End")
        page.keyboard.type(typed)
        for notation in ("Escaped", "Hex", "Text"):
            press(page.get_by_role("dialog"), notation)
        review_and_save(page)
        assert value_of(node, f"bytes/{name}") == value + added


def test_an_edit_keeps_a_ttl_or_session_unless_told_otherwise(tabs, node):
    session = open_session(node)
    put(node, "kept/session", query=f"?session={session}")
    put(node, "kept/ttl", query="?ttl=1h")
    page = tabs.open(node, "keys")
    for key, ends in (("session", {"session": session[:16]}), ("ttl", {"ttl_seconds": 3600})):
        start_editing(page, f"kept/{key}")
        editor(page).fill("edited")
        review_and_save(page)
        assert (value_of(node, f"kept/{key}"), ends_of(node, f"kept/{key}")) == (b"edited", ends)

    expect(shown_value(page)).to_have_text("edited")
    press(page, "Edit")
    page.get_by_role("combobox").select_option("ttl")
    page.get_by_role("textbox", name="TTL", exact=True).fill("soon")
    press(page, "Review")
    press(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text("TTL is not a duration")
    page.get_by_role("combobox").select_option("never")
    submit(page, "Save")
    assert ends_of(node, "kept/ttl") == {}


def test_a_conflict_is_shown_and_overwritten_only_on_request(tabs, node):
    put(node, "race/k", "base")
    page = tabs.open(node, "keys")
    dialog = page.get_by_role("dialog")
    start_editing(page, "race/k")
    editor(page).fill("mine")
    page.keyboard.press("Escape")
    press(page.get_by_role("dialog", name="Discard your changes?"), "Cancel")
    press(page, "Review")
    put(node, "race/k", "theirs", query="?ttl=1h")
    press(page, "Save")
    expect(dialog.locator(".keys-review .line")).to_have_text(["base", "theirs", "theirs", "mine"])
    expect(dialog.locator("[aria-busy]")).to_have_count(0)
    press(page, "Save")
    expect(dialog.get_by_role("checkbox")).to_be_focused()
    assert value_of(node, "race/k") == b"theirs"

    dialog.get_by_label("Overwrite the stored value").check()
    delete(node, "race/k")  # only now, because the dialog then replaces that checkbox
    press(page, "Save")
    dialog.get_by_label("Create the key again").check()
    submit(page, "Save")
    assert (value_of(node, "race/k"), ends_of(node, "race/k")) == (b"mine", {"ttl_seconds": 3600})

    press(page, "New key")
    press(page, "Create")
    expect(page.get_by_role("alert")).to_contain_text("Type one after race/")
    page.get_by_role("dialog").get_by_label("Key", exact=True).fill("race/k")
    press(page, "Create")
    expect(dialog).to_contain_text("This key exists already")
    expect(dialog).to_contain_text("This key was last written by")
    expect(dialog.get_by_label("Overwrite the stored value")).not_to_be_checked()
    press(page, "Cancel")
    submit(page, "Discard")

    expect(shown_value(page)).to_have_text("mine")
    press(page, "Delete")
    put(node, "race/k", "newer")
    press(dialog, "Delete")
    expect(dialog.locator("td .line")).to_have_text(["mine", "newer"])
    assert value_of(node, "race/k") == b"newer"
    dialog.get_by_label("Delete the new version").check()
    submit(page, "Delete")
    assert value_of(node, "race/k") is None


def test_unsaved_edits_outlast_navigation(tabs, node):
    would_ask = "!dispatchEvent(new Event('beforeunload', {cancelable: true}))"
    put(node, "unsaved/k", "old")
    page = tabs.open(node, "locks")
    start_editing(page, "unsaved/k")
    assert not page.evaluate(would_ask)
    page.go_back()
    expect(page.get_by_role("dialog")).to_have_count(0)

    start_editing(page, "unsaved/k")
    editor(page).fill("new")
    assert page.evaluate(would_ask)
    page.go_back()
    expect(page).to_have_title("Locks and jobs · anchor")
    review_and_save(page)
    assert value_of(node, "unsaved/k") == b"new"
    expect(page.locator("dialog")).to_have_count(0)
    assert not page.evaluate(would_ask)


def test_a_write_whose_response_was_lost_is_applied_once(tabs, node):
    def lose_response(route):
        route.fetch()
        route.abort()

    put(node, "lost/k", "old")
    page = tabs.open(node, "keys")
    start_editing(page, "lost/k")
    page.locator("input[type=file]").set_input_files(
        {"name": "f", "mimeType": "text/plain", "buffer": b"\xfe\r"}
    )
    expect(editor(page)).to_have_value("fe 0d")
    page.route("**/txn", lose_response, times=1)
    press(page, "Review")
    press(page, "Save")
    expect(page.get_by_role("dialog")).to_contain_text("may or may not")
    expect(page.get_by_role("dialog")).to_have_count(0)
    assert value_of(node, "lost/k") == b"\xfe\r"
    expect(page.locator(".keys-facts")).to_contain_text("version 2")


def test_a_prefix_is_deleted_only_as_it_was_listed(tabs, node):
    put_all(node, ["gone/a", "gone/b/c", "gone0"])
    page = tabs.open(node, "keys?prefix=gone/")
    dialog = page.get_by_role("dialog")
    press(page, "Delete all")
    expect(dialog.get_by_role("listitem")).to_have_text(["gone/a", "gone/b/c"])
    put(node, "gone/new")
    press(dialog, "Delete")
    expect(dialog).to_contain_text("Nothing was deleted")
    submit(page, "Cancel")
    press(page, "Delete all")
    expect(dialog).to_contain_text("Delete 3 keys in gone/?")
    submit(page, "Delete")
    expect(row(page, "gone/")).to_have_count(0)
    assert (value_of(node, "gone/new"), value_of(node, "gone0")) == (None, b"v")


def test_cancel_asks_before_it_discards_an_edit(tabs, node):
    put(node, "cancel/k", "stored")
    page = tabs.open(node, "keys")
    start_editing(page, "cancel/k")
    submit(page, "Cancel")
    press(page, "Edit")
    editor(page).fill("typed")
    press(page, "Cancel")
    press(page.get_by_role("dialog", name="Discard your changes?"), "Cancel")
    expect(editor(page)).to_have_value("typed")
    expect(page.get_by_role("dialog")).to_have_count(1)
    press(page, "Cancel")
    submit(page, "Discard")
    assert value_of(node, "cancel/k") == b"stored"


def test_another_clients_change_is_shown_in_the_editor_with_its_author(tabs, node):
    put(node, "live/k", "base")
    page = tabs.open(node, "keys")
    start_editing(page, "live/k")
    editor(page).fill("mine")
    put(node, "live/k", "theirs")
    expect(page.get_by_role("dialog")).to_contain_text("This key was changed by 127.0.0.1")
    expect(page.get_by_role("dialog").locator("td .line")).to_have_text(["base", "theirs"])
    expect(editor(page)).to_have_value("mine")


def test_whitespace_around_keys_and_values_is_visible(tabs, node):
    put(node, "space/k ", "  v\n"), put(node, "space/k", "v")
    page = tabs.open(node, r"keys?key=space/k\x20")
    expect(row(page, r"space/k\x20")).to_contain_text(r"k\x20")
    expect(page.get_by_text("Starts with 2 spaces. Ends with a newline.")).to_be_visible()
    expect(page.locator(".keys-space")).to_have_count(2)
