"""Presses each button of the editors that writes, and checks that it does what its review shows."""

from __future__ import annotations

import random
import re
from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.console.leader_change import save_while_the_leader_changes
from tests.console.toasts import record_toasts
from tests.support.ciphertexts import ENCRYPTED, ROTATED
from tests.support.console.key_store import (
    add_setting,
    editor,
    go,
    press,
    put,
    put_values,
    review_and_save,
    setting,
    setting_field,
    submit,
    transact,
    value_of,
    values_of,
)
from tests.support.console.tabs import MARKUP
from tests.support.scale import scaled

pytestmark = pytest.mark.system


@pytest.fixture
def node(cluster):
    return cluster.nodes[0]


def keep_editing(page):
    press(page.get_by_role("dialog", name="Discard your changes?"), "Cancel")


def test_a_key_is_created_and_edited(tabs, node):
    page = tabs.open(node, "keys?prefix=pressed/")
    press(page, "New key")
    editor(page).fill(ENCRYPTED.decode())
    press(page, "Create")
    expect(page.get_by_role("alert")).to_contain_text("The key has no name yet")
    page.get_by_label("Key", exact=True).fill("pressed/secret")
    submit(page, "Create")
    assert values_of(node, "pressed/") == {"secret": ENCRYPTED.decode()}

    expect(page.locator(".keys-facts")).to_be_visible()
    press(page, "Edit")
    editor(page).fill(f"{ROTATED.decode()}\n")  # the output of `encrypt` needs no consent
    review_and_save(page)
    assert value_of(node, "pressed/secret") == ROTATED + b"\n"


def test_the_table_saves_what_was_typed_and_shows_who_changed_it(tabs, node):
    put_values(node, "rows/", {"pool": "1", "same": "a", "theirs": "a", "z": "kept"})
    page = tabs.open(node, "keys?prefix=rows/")
    expect_toast = record_toasts(page)
    press(page, "Edit")
    add_setting(page, "dropped", "v")
    add_setting(page, "POOL", "v")
    page.get_by_role("button", name="Remove dropped").dblclick()
    for name in ("same", "theirs"):
        setting_field(page, name).fill("b")
    page.get_by_label("Message").fill(MARKUP)
    setting_field(page, "pool").fill("2")
    page.keyboard.press("Enter")
    expect(page.get_by_role("alert")).to_contain_text("rows/POOL and rows/pool differ only in case")
    page.evaluate("document.activeElement.blur()")
    for _ in range(3):
        page.keyboard.press("Escape")
    keep_editing(page)
    press(page.get_by_role("dialog"), "Edit")
    press(page, "Remove POOL")

    put(node, "rows/same", "b")
    put(node, "rows/theirs", "c", message="Hotfix")
    press(page, "Review")
    press(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text("changed 1 of these keys")
    for text in ("changed by 127.0.0.1", "Hotfix"):
        expect(page.get_by_role("region", name="rows/theirs")).to_contain_text(text)
    press(page, "Drop my change")
    revision = put(node, "rows/z", "later", message="Unrelated")
    submit(page, "Save")
    assert values_of(node, "rows/") == {"pool": "2", "same": "b", "theirs": "c", "z": "later"}
    expect_toast(f"as revision {revision + 1}")
    expect(setting(page, "pool")).to_contain_text(f"by 127.0.0.1{MARKUP}")
    expect(setting(page, "z")).to_contain_text("Unrelated")


def test_a_change_that_another_client_has_also_made_is_no_conflict(tabs, node):
    put_values(node, "twice/", {"a": "x", "b": "x"})
    page = tabs.open(node, "keys?prefix=twice/")
    press(page, "Edit")
    for name in "ab":
        setting_field(page, name).fill("y")
    put(node, "twice/a", "y")
    review_and_save(page)
    assert values_of(node, "twice/") == {"a": "y", "b": "y"}


def test_a_row_can_be_reverted_after_a_lost_response(tabs, node):
    def lose_response(route):
        route.fetch()
        route.abort()

    put_values(node, "doubt/", {"a": "old", "b": "old"})
    page = tabs.open(node, "keys?prefix=doubt/")
    press(page, "Edit")
    for name in "ab":
        setting_field(page, name).fill("new")
    page.route("**/txn", lose_response)
    page.clock.install(time=0)
    page.clock.pause_at(3600)  # Cancel does nothing while a retry is in flight.
    press(page, "Review")
    press(page, "Save")
    expect(page.get_by_role("dialog")).to_contain_text("may or may not")
    press(page, "Cancel")
    keep_editing(page)
    page.unroute("**/txn")
    press(page.get_by_role("dialog"), "Edit")
    press(page, "Revert a")
    press(page, "Review")
    expect(page.get_by_role("dialog")).to_contain_text("The earlier attempt was saved")
    expect(page.locator(".line")).to_have_text(["new", "old"])
    submit(page, "Save")
    assert values_of(node, "doubt/") == {"a": "old", "b": "new"}


def test_a_cancelled_copy_sends_nothing(tabs, node):
    put(node, "halted/a/k")
    page = tabs.open(node, "keys?prefix=halted/a/")
    go(page, "keys?prefix=halted/a/&compare=halted/b/")
    expect(page.get_by_text("halted/b/ has no keys")).to_be_visible()
    held, writes = [], []
    page.route("**/syntax", lambda route: held.append(route))  # noqa: PLW0108 - needs a function
    page.on("request", lambda request: request.url.endswith("/txn") and writes.append(request))
    page.get_by_label("Copy k").check()
    for leave in (
        lambda: press(page, "Cancel"),
        lambda: page.keyboard.press("Escape"),
        page.go_back,
    ):
        press(page, "Copy 1 key to halted/b/")
        press(page, "Copy to halted/b/")
        leave()
        expect(page.locator("dialog")).to_have_count(0)
    held[0].continue_()
    page.unroute("**/syntax")
    # Checks run in order, so this one ends after those of the cancelled copies.
    go(page, "keys?prefix=halted/a/&compare=halted/c/")
    page.get_by_label("Copy k").check()
    press(page, "Copy 1 key to halted/c/")
    submit(page, "Copy to halted/c/")
    assert len(writes) == 1
    assert values_of(node, "halted/") == {"a/k": "v", "c/k": "v"}


def test_a_new_key_that_clashes_needs_consent(tabs, node):
    put_values(node, "twins/", {"x": "1"})
    page = tabs.open(node, "keys?prefix=twins/")
    press(page, "New key")
    page.get_by_label("Key", exact=True).fill("twins/X")
    editor(page).fill("2")
    press(page, "Create")
    expect(page.get_by_text("differ only in case")).to_be_visible()
    expect(page.get_by_label("Save it anyway")).to_be_focused()  # The first attempt has ended.
    assert values_of(node, "twins/") == {"x": "1"}
    page.get_by_label("Save it anyway").check()
    submit(page, "Create")
    assert values_of(node, "twins/") == {"X": "2", "x": "1"}


def test_a_promotion_deletes_only_a_key_that_is_ticked_itself(tabs, node):
    put_values(node, "split/a/", {"cache/host": "h", "cache/port": "1"})
    before = {"cache": "h:1", "old": "x", "old/clash": "x"}
    put_values(node, "split/b/", before)
    page = tabs.open(node, "keys?prefix=split/a/&compare=split/b/")
    page.get_by_label("Tick all except secrets").check()
    advice = page.get_by_text("Include the deletion of split/b/cache")
    expect(advice).to_have_count(1)
    press(page, "Copy 2 keys to split/b/")
    press(page, "Copy to split/b/")
    expect(page.get_by_label("Save it anyway")).to_be_focused()
    submit(page, "Cancel")
    page.get_by_label("Delete cache").check()
    expect(advice).to_have_count(0)

    page.get_by_label("Filter by name or value").fill("cache ")
    page.get_by_role("link", name="cache/host").click()
    expect(page.locator(".keys-facts")).to_be_visible()
    page.go_back()
    expect(page.get_by_role("table").get_by_role("link")).to_have_count(3)
    press(page, "Copy 2 keys and delete 1 in split/b/")
    submit(page, "Change split/b/")
    copied = {"cache/host": "h", "cache/port": "1"}
    assert values_of(node, "split/b/") == copied | {"old": "x", "old/clash": "x"}

    transact(node, *({"delete": f"split/b/{name}"} for name in copied))
    expect(page.get_by_label("Copy cache/host")).not_to_be_checked()


def test_a_conflict_shows_all_changes_since_the_editor_was_opened(tabs, node):
    put(node, "twice/k", "a\nb\nc")
    page = tabs.open(node, "keys?key=twice/k")
    press(page, "Edit")
    editor(page).fill("a\nmine\nc")
    theirs = page.locator(".keys-conflict ins")
    put(node, "twice/k", "first\nb\nc")
    expect(theirs).to_have_text(["first"])
    put(node, "twice/k", "first\nb\nsecond")
    expect(theirs).to_have_text(["first", "second"])


def test_a_copy_is_reviewed_again_if_its_source_has_changed(tabs, node):
    put_values(node, "moved/a/", {"fixed": "typo", "gone": "v"})
    page = tabs.open(node, "keys?prefix=moved/a/&compare=moved/b/")
    page.get_by_label("Tick all except secrets").check()
    press(page, "Copy 2 keys to moved/b/")
    transact(node, {"put": "moved/a/fixed", "value": "right"}, {"delete": "moved/a/gone"})
    press(page, "Copy to moved/b/")
    review = page.get_by_role("dialog")
    expect(review).to_contain_text("has changed: moved/a/fixed, moved/a/gone (now left out).")
    expect(review.locator("ins")).to_have_text(["right"])
    assert values_of(node, "moved/b/") == {}
    submit(page, "Copy to moved/b/")
    assert values_of(node, "moved/b/") == {"fixed": "right"}


def test_unseen_characters_are_not_kept_and_errors_name_the_fields(tabs, node):
    put(node, "unseen/k", "\ufeffold")
    page = tabs.open(node, "keys?prefix=unseen/")
    press(page, "Edit")
    expect(page.get_by_text("starts with a byte order mark")).to_be_visible()
    setting_field(page, "k").fill("new")
    page.get_by_label("Message").fill("m" * 20_000)
    press(page, "Review")
    press(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text("The message is too long")
    page.get_by_label("Message").fill("")
    submit(page, "Save")
    assert value_of(node, "unseen/k") == b"new"

    press(page, "Compare with…")
    page.get_by_role("dialog").get_by_role("textbox").fill(" pasted/ ")
    submit(page, "Compare")
    expect(page.get_by_role("link", name="Swap the direction")).to_have_attribute(
        "href", re.compile(r"prefix=pasted(/|%2F)&")
    )


def test_a_save_outlasts_a_change_of_leader(tabs, cluster):
    save_while_the_leader_changes(tabs.blank(*cluster.nodes), cluster, "failover/")


@pytest.mark.parametrize("script", ["diffs.js", "many_edits.js"])
def test_a_diff_shows_every_difference(tabs, node, script):
    seed = random.randrange(1, 2**31 - 1)
    print(f"seed {seed}")
    checks = (Path(__file__).parent / "keys" / script).read_text()
    assert tabs.open(node, "keys").evaluate(checks, [seed, scaled(150)]) == []
