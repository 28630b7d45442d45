"""The syntax check and the diff before a value is saved, and restoring older values."""

from __future__ import annotations

import pytest
from playwright.sync_api import expect

from tests.support.console.key_store import (
    delete,
    editor,
    ends_of,
    go,
    press,
    put,
    review_and_save,
    start_editing,
    submit,
    token_with,
    value_of,
)

pytestmark = pytest.mark.system

CURSOR_LINE = r"area => area.value.slice(0, area.selectionStart).split('\n').length"


@pytest.fixture
def node(secure_cluster):
    return secure_cluster.nodes[0]


def changed_lines(page):
    return page.get_by_role("region", name="Review").locator(".changed .line")


def test_a_broken_file_is_saved_only_on_request_and_can_be_restored(tabs, node):
    key = "review/app.yaml"
    lines = "".join(f"setting_{number:04}: some string\r\n" for number in range(3000))
    good = f"\ufeff{lines}".encode()
    revision = put(node, key, good, query="?ttl=1h")
    page = tabs.open(node, "keys")
    start_editing(page, key)
    assert editor(page).bounding_box()["height"] > page.viewport_size["height"] / 2
    page.keyboard.press("Control+End")
    page.keyboard.insert_text("a: b: c\n")
    expect(page.locator(".keys-lines .marked")).to_have_text("3001")
    page.keyboard.press("Control+Home")
    page.keyboard.type("#")
    page.keyboard.press("Control+Enter")
    expect(changed_lines(page).last).to_have_text("a: b: c")
    expect(page.get_by_role("alert")).to_contain_text("line 3001")
    press(page, "Go to line 3001")
    expect(page.locator(".keys-lines .marked")).to_be_in_viewport()
    assert editor(page).evaluate(CURSOR_LINE) == 3001

    page.keyboard.press("Control+Enter")
    page.keyboard.press("Control+Enter")
    expect(page.get_by_label("Save it anyway")).to_be_focused()
    assert value_of(node, key) == good
    page.keyboard.press("Space")
    submit(page, "Save")
    assert value_of(node, key) == f"\ufeff#{lines}a: b: c\r\n".encode()

    go(page, f"history?key={key}&revision={revision}")
    press(page, "Restore “After”…")
    expect(changed_lines(page).last).to_have_text("a: b: c")
    put(node, key, "their: change", query="?ttl=2h")
    press(page, "Save")
    page.get_by_label("Overwrite the stored value").check()
    assert value_of(node, key) == b"their: change"
    submit(page, "Save")
    assert (value_of(node, key), ends_of(node, key)) == (good, {"ttl_seconds": 7200})


@pytest.mark.extended
def test_only_a_change_that_breaks_a_value_needs_consent(tabs, node):
    page = tabs.open(node, "keys", phone=True)
    for name, old, new, asks in (
        ("port", "54", "54x", True),
        ("flag", "true", "ture", True),
        ("a.toml", "a = 1", "a = ", True),
        ("a.json", "{}", "{", True),
        ("count", "54", "55", False),
        ("template.yaml", "a: b: c", "a: b: d", False),
    ):
        put(node, f"consent/{name}", old)
        start_editing(page, f"consent/{name}")
        editor(page).fill(new)
        page.get_by_role("button", name="Review", exact=True).dblclick()
        expect(changed_lines(page)).to_have_text([old, new])
        if asks:
            page.get_by_label("Save it anyway").check()
        submit(page, "Save")
        assert value_of(node, f"consent/{name}") == new.encode()


@pytest.mark.extended
def test_a_new_key_with_a_broken_value_needs_consent(tabs, node):
    page = tabs.open(node, "keys")
    press(page, "New key")
    page.keyboard.type("created.json")
    editor(page).fill("{")
    press(page, "Create")
    page.get_by_label("Save it anyway").check()
    assert value_of(node, "created.json") is None
    submit(page, "Create")
    assert value_of(node, "created.json") == b"{"


@pytest.mark.extended
def test_a_value_can_be_saved_while_the_check_is_unavailable(tabs, node):
    put(node, "unchecked/port", "54")
    page = tabs.open(node, "keys")
    page.route("**/syntax", lambda route: route.abort())
    start_editing(page, "unchecked/port")
    editor(page).fill("54x")
    press(page, "Review")
    expect(page.get_by_role("dialog")).to_contain_text("The syntax was not checked")
    submit(page, "Save")
    assert value_of(node, "unchecked/port") == b"54x"


@pytest.mark.extended
def test_a_writer_can_restore_a_deleted_key_with_its_ttl(tabs, node):
    put(node, "revived/k", b"\xff\x00", query="?ttl=1h")
    view = f"history?key=revived/k&revision={delete(node, 'revived/k')}"
    token = token_with(node, "revived-reader", read=[{"prefix": "revived/"}])
    reader = tabs.open(node, view, token=token)
    expect(reader.locator(".diff")).to_be_visible()
    expect(reader.get_by_role("button", name="Restore")).to_have_count(0)

    page = tabs.open(node, view)
    press(page, "Restore “Before”…")
    press(page, "Edit")
    expect(editor(page)).to_have_value("ff 00")
    review_and_save(page)
    assert value_of(node, "revived/k") == b"\xff\x00"
    assert ends_of(node, "revived/k") == {"ttl_seconds": 3600}
