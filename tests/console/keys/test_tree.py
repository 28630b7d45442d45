"""Finding and viewing keys."""

from __future__ import annotations

import re
from urllib.parse import quote

import pytest
from playwright.sync_api import expect

from tests.support.console.key_store import (
    delete,
    go,
    press,
    put,
    put_all,
    row,
    send,
    shown_value,
    token_with,
)
from tests.support.console.tabs import DESKTOP, MARKUP, assert_fits

pytestmark = pytest.mark.extended


def test_the_tree_and_the_value_follow_the_store(tabs, cluster):
    node, other = cluster.nodes[:2]
    put(node, "live/a/1", "first", message=MARKUP)
    page = tabs.open(node, "keys?key=live/a/1")
    expect(shown_value(page)).to_have_text("first")
    expect(page.locator(".keys-facts")).to_contain_text(MARKUP)
    put(other, "live/a/1", MARKUP)
    put(other, "live/b/2")
    expect(shown_value(page)).to_have_text(MARKUP)
    row(page, "live/b/").click()
    put(other, "live/b/ttl", query="?ttl=1h")
    expect(row(page, "live/b/ttl")).to_contain_text("59 min")
    row(page, "live/b/ttl").click()
    expect(page.locator(".keys-facts")).to_contain_text(re.compile(r"In 59 min.*a TTL of 1 h"))
    put(other, "live/b/ttl", query="?ttl=1s")
    expect(page.get_by_text("This key does not exist")).to_be_visible()
    expect(row(page, "live/b/ttl")).to_have_count(0)
    delete(other, "live/a/1")
    expect(row(page, "live/a/")).to_have_count(0)

    with page.expect_request(re.compile(r"/history\?since=.*order=desc")):
        put(other, "live/b/2", "x" * 500_000)  # more than the watch is worth
    put(other, "live/b/3")
    expect(row(page, "live/b/3")).to_be_visible()


def test_the_keyboard_operates_the_tree_and_the_search(tabs, cluster):
    node = cluster.nodes[0]
    put_all(node, ["walk/a/Needle-1", "walk/a/other", "walk/b"])
    page = tabs.open(node, "keys?prefix=walk/")
    expect(row(page, "walk/b")).to_be_visible()
    page.get_by_role("tree").press("ArrowDown")
    page.keyboard.press("ArrowRight")
    expect(row(page, "walk/a/other")).to_be_visible()
    for key in ("ArrowRight", "ArrowDown", "Enter"):
        page.keyboard.press(key)
    expect(page).to_have_url(re.compile(r"key=walk/a/other$"))
    for key in ("ArrowLeft", "ArrowLeft"):
        page.keyboard.press(key)
    expect(row(page, "walk/a/")).to_have_attribute("aria-expanded", "false")

    page.keyboard.press("/")
    page.keyboard.type("neEDle")
    expect(page.get_by_role("treeitem")).to_have_text([re.compile("walk/a/Needle-1")])
    put(node, "walk/needle-2")
    expect(page.locator("mark")).to_have_text(["Needle", "needle"])
    press(page, "Prefix")
    expect(page.get_by_text("No matching keys")).to_be_visible()
    page.get_by_label("Search keys").fill("walk/a")
    expect(page.locator("mark")).to_have_text(["walk/a", "walk/a"])
    page.reload()
    expect(page.locator("mark")).to_have_text(["walk/a", "walk/a"])
    expect(page.locator(".keys-title")).to_have_text("walk/a/other")


def test_values_are_shown_as_json_text_or_hex(tabs, cluster):
    node = cluster.nodes[0]
    compact = '{"id":12345678901234567890,"rate":1.10,"id":[]}'
    binary = bytes(range(256)) * 4096
    put(node, "shown/json", compact)
    put(node, "shown/binary", binary)
    page = tabs.open(node, "keys?key=shown/json", phone=True)
    expect(shown_value(page)).to_contain_text("rate")
    indented = '{\n  "id": 12345678901234567890,\n  "rate": 1.10,\n  "id": []\n}'
    assert shown_value(page).text_content() == indented
    press(page, "Text")
    expect(shown_value(page)).to_have_text(compact)
    press(page, "Back to the keys")
    expect(page.get_by_role("tree")).to_be_focused()
    row(page, "shown/binary").click()
    expect(shown_value(page)).to_contain_text("000040  40 41 42 43 44 45 46 47  @ABCDEFG")
    expect(shown_value(page)).not_to_contain_text("004040")
    press(page, "Show more")
    expect(shown_value(page)).to_contain_text("004040")
    assert_fits(page)
    page.set_viewport_size(DESKTOP)
    expect(shown_value(page)).to_contain_text("@ABCDEFGHIJKLMNO")
    with page.expect_download() as download:
        press(page, "Download the value")
    assert download.value.path().read_bytes() == binary


def test_a_restricted_user_navigates_to_what_it_may_read(tabs, secure_cluster):
    node = secure_cluster.nodes[0]
    put_all(node, ["team/a/x", "team/b/secret", "team/c/one", "team/c/secret", "top-secret"])
    token = token_with(
        node,
        "team-reader",
        read=[{"prefix": "team/a/"}, {"key": "team/c/one"}],
        write=[{"prefix": "team/a/"}],
    )
    page = tabs.open(node, "keys", token=token)
    for name in ("team/", "team/a/", "team/c/", "team/c/one"):
        row(page, name).click()
    expect(page.locator(".keys-name")).to_have_text(["team/", "a/", "x", "c/", "one"])
    expect(shown_value(page)).to_have_text("v")
    expect(page.get_by_role("button", name="Edit")).to_have_count(0)
    put(node, "team/c/one", "changed")
    expect(shown_value(page)).to_have_text("changed")
    row(page, "team/a/x").click()
    expect(page.get_by_role("button", name="Edit")).to_be_visible()

    go(page, "keys?search=secret&key=" + quote("team/b/secret"))
    expect(page.get_by_text("No matching keys")).to_be_visible()
    expect(page.get_by_text("Permission needed")).to_be_visible()
    go(page, "history")
    expect(page.locator(".history-key")).to_have_text(
        ["putteam/c/one", "putteam/c/one", "putteam/a/x"]
    )
    page.locator(".history-entry").first.click()
    press(page, "Undo…")
    expect(page.get_by_role("dialog")).to_contain_text("You need write permission for team/c/one")
    send(node, "DELETE", "/users/team-reader")
