"""Presses each button that deletes, undoes or restores, and checks the stored result."""

from __future__ import annotations

import re

import pytest
from playwright.sync_api import expect

from tests.console.toasts import record_toasts
from tests.support.console.key_store import (
    delete,
    go,
    open_session,
    press,
    put,
    put_all,
    put_values,
    submit,
    transact,
    value_of,
    values_of,
)

pytestmark = pytest.mark.system

ENCRYPTED = "anchor-age-v1:YWdlLWVuY3J5cHRpb24ub3JnL3Yx"
IN_DOUBT = "may or may not have been made"


@pytest.fixture
def node(cluster):
    return cluster.nodes[0]


def undo_newest(page, prefix):
    go(page, f"history?prefix={prefix}")
    page.locator(".history-entry").first.click()
    press(page, "Undo…")


def confirm_and_lose_the_response(page, label):
    def lose_response(route):
        if is_reported:
            route.continue_()
        else:
            route.fetch()
            route.abort()

    is_reported = False
    page.route("**/txn", lose_response)
    press(page.get_by_role("dialog"), label)
    expect(page.get_by_role("dialog")).to_contain_text(IN_DOUBT)
    is_reported = True
    expect(page.get_by_role("dialog")).to_have_count(0)


def test_a_deletion_and_its_undo_find_out_their_outcome(tabs, node):
    put(node, "bin/lost/k")
    page = tabs.open(node, "keys?key=bin/lost/k")
    expect_toast = record_toasts(page)
    press(page, "Delete")
    expect(page.get_by_role("dialog")).to_contain_text("You can undo this")
    confirm_and_lose_the_response(page, "Delete")
    expect_toast("Deleted bin/lost/k")
    assert value_of(node, "bin/lost/k") is None

    undo_newest(page, "bin/lost/")
    confirm_and_lose_the_response(page, "Change 1 key")
    expect_toast("Changed 1 key at revision")
    assert value_of(node, "bin/lost/k") == b"v"

    go(page, "keys?prefix=bin/lost/")
    press(page, "Delete all")
    confirm_and_lose_the_response(page, "Delete")
    expect_toast("Deleted 1 key")
    assert value_of(node, "bin/lost/k") is None


def test_a_dialog_with_a_typed_message_outlasts_its_view(tabs, node):
    def confirm_elsewhere(label):
        page.get_by_role("dialog").get_by_role("textbox").fill("a reason")
        go(page, "locks")
        expect(page).to_have_title(re.compile("Locks"))
        submit(page, label)

    put(node, "bin/typed/k")
    page = tabs.open(node, "keys?key=bin/typed/k")
    press(page, "Delete")
    confirm_elsewhere("Delete")
    assert value_of(node, "bin/typed/k") is None
    undo_newest(page, "bin/typed/")
    confirm_elsewhere("Change 1 key")
    assert value_of(node, "bin/typed/k") == b"v"


def test_cancel_ends_the_retries_of_a_deletion(tabs, node):
    put(node, "bin/cancel", "old")
    page = tabs.open(node, "keys?key=bin/cancel")
    press(page, "Delete")
    page.clock.install(time=0)
    page.clock.pause_at(3600)
    page.route("**/txn", lambda route: route.abort(), times=1)
    press(page.get_by_role("dialog"), "Delete")
    expect(page.get_by_role("dialog")).to_contain_text(IN_DOUBT)
    submit(page, "Cancel")
    expect(page.locator(".toast")).to_contain_text(IN_DOUBT)
    page.clock.run_for(5000)
    page.evaluate("fetch('/revision').then(() => {})")  # follows any retry
    assert value_of(node, "bin/cancel") == b"old"


def test_a_prefix_of_300_keys_comes_back_except_for_what_the_dialog_named(tabs, node):
    put_all(node, (f"bin/many/{number:03}" for number in range(299)))
    put(node, "bin/many/password", ENCRYPTED)
    restorable = values_of(node, "bin/many/")
    session = open_session(node)
    put(node, f"bin/many/job/{session[:16]}", query=f"?session={session}")
    put(node, "bin/many/job.ticks", '{"claimed": []}')
    put(node, "bin/many/worker", query="?ttl=1h")
    page = tabs.open(node, "keys?prefix=bin/many/")
    dialog = page.get_by_role("dialog")
    page.get_by_role("button", name="Delete all").dblclick()
    expect(dialog.get_by_role("listitem")).to_have_count(303)
    counts = ["1 lock.", "1 expiring key.", "1 record.", "1 secret."]
    expect(dialog.locator("strong")).to_have_text(counts)
    expect(dialog).to_contain_text("You can restore 300 keys")
    submit(page, "Delete")
    assert values_of(node, "bin/many/") == {}

    undo_newest(page, "bin/many/")
    expect(dialog).to_contain_text("300 keys in 3 transactions")
    submit(page, "Change 300 keys")
    assert values_of(node, "bin/many/") == restorable


def test_a_key_that_changes_between_two_batches_is_kept(tabs, node):
    keys = [f"bin/batches/{number:03}" for number in range(130)]
    put_all(node, keys)
    transact(node, {"delete": "bin/batches/", "prefix": True})
    page = tabs.open(node, "history")
    dialog = page.get_by_role("dialog")

    def write_first(route):
        put(node, keys[-1], "newer")
        route.continue_()

    undo_newest(page, "bin/batches/")
    page.route("**/txn", write_first, times=1)
    press(dialog, "Change 130 keys")
    expect(dialog).to_contain_text("stopped after 128 keys")
    dialog.get_by_label("Undo only the other keys").check()
    submit(page, "Change 1 key")
    assert list(values_of(node, "bin/batches/").values()) == ["v"] * 129 + ["newer"]


def test_a_resumed_undo_checks_its_keys_together_and_names_its_revisions(tabs, node):
    keys = [f"bin/resumed/{number:03}" for number in range(200)]
    put_all(node, keys)
    revision = transact(node, {"delete": "bin/resumed/", "prefix": True})
    put(node, keys[0], "replaced by the next write")
    transact(node, *({"put": key, "value": "v"} for key in keys[:60]))
    latest = put(node, keys[1], "newer")
    page = tabs.open(node, f"history?revision={revision}")
    expect_toast = record_toasts(page)
    asked = []
    page.on("request", lambda request: "/history?key=" in request.url and asked.append(request))
    press(page, "Undo…")
    expect(page.get_by_role("dialog")).to_contain_text("earlier state: 59 keys")
    page.get_by_label("Undo only the other keys").check()
    submit(page, "Change 140 keys")
    expect_toast(f"Changed 140 keys at revisions {latest + 1}, {latest + 2}")
    assert not asked
    assert list(values_of(node, "bin/resumed/").values()) == ["v", "newer"] + ["v"] * 198


def test_an_undo_offers_the_unchanged_keys_and_leads_to_the_changed_one(tabs, node):
    put_values(node, "bin/some/", {"a": "1", "b": "2"})
    revision = transact(node, {"delete": "bin/some/", "prefix": True})
    put(node, "bin/some/a", "newer")
    page = tabs.open(node, f"history?revision={revision}")
    press(page, "Undo…")
    page.get_by_label("Undo only the other keys").check()
    submit(page, "Change 1 key")
    assert values_of(node, "bin/some/") == {"a": "newer", "b": "2"}

    press(page, "Undo…")
    page.get_by_role("link", name="Earlier value").click()
    expect(page.locator(".history-change")).to_have_count(1)
    press(page, "Restore “Before”…")
    submit(page, "Save")
    assert values_of(node, "bin/some/") == {"a": "1", "b": "2"}


def test_large_values_come_back_in_several_transactions(tabs, node):
    values = {name: name * (1 << 20) for name in "abcd"}
    put_values(node, "bin/large/", values)
    page = tabs.open(node, "keys?prefix=bin/large/")
    press(page, "Delete all")
    submit(page, "Delete")
    undo_newest(page, "bin/large/")
    submit(page, "Change 4 keys")
    assert all(value_of(node, f"bin/large/{name}") == values[name].encode() for name in values)


def test_a_key_that_got_a_ttl_meanwhile_is_no_longer_promised_back(tabs, node):
    written = put(node, "bin/ttl")
    page = tabs.open(node, "keys?key=bin/ttl")
    dialog = page.get_by_role("dialog")
    press(page, "Delete")
    put(node, "bin/ttl", "newer", "?ttl=1h")
    press(dialog, "Delete")
    expect(dialog).to_contain_text("An undo will not restore a key with a TTL")
    expect(dialog).not_to_contain_text("You can undo")
    submit(page, "Cancel")

    delete(node, "bin/ttl")
    go(page, f"history?revision={written}")
    press(page, "Restore “After”…")
    submit(page, "Save")
    assert value_of(node, "bin/ttl") == b"v"
