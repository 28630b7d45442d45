"""The timeline, its diffs, and undo."""

from __future__ import annotations

import re

import pytest
from playwright.sync_api import expect

from tests.support.cluster.processes import running_cluster
from tests.support.console.key_store import (
    delete,
    ends_of,
    go,
    open_session,
    press,
    put,
    put_all,
    send,
    submit,
    transact,
    value_of,
)
from tests.support.console.tabs import MARKUP, PHONE, assert_fits, origin

pytestmark = pytest.mark.extended


@pytest.fixture
def node(cluster):
    return cluster.nodes[0]


def start_undo(page, revision):
    go(page, f"history?revision={revision}")
    expect(page.get_by_role("heading", name=f"Revision {revision}")).to_be_visible()
    press(page, "Undo…")
    return page.get_by_role("dialog")


def test_the_timeline_is_live_and_can_be_filtered(tabs, secure_cluster):
    node = secure_cluster.nodes[0]
    first = put(node, "log/json", '{"a":1,"big":12345678901234567890}')
    second = put(node, "log/json", '{"a":1,"big":12345678901234567891}', message=MARKUP)
    page = tabs.open(node, "history?prefix=log/")
    numbers = page.locator(".history-number")

    def expect_revisions(*revisions):
        expect(numbers).to_have_text([f"#{revision}" for revision in revisions])

    expect_revisions(second, first)
    newest = page.locator(".history-entry").first
    expect(newest).to_contain_text(re.compile(rf"\d\d:\d\d:\d\dadmin#{second}{re.escape(MARKUP)}"))
    newest.press("Enter")
    expect(page.locator("del, ins")).to_have_text(["12345678901234567890", "12345678901234567891"])
    old, new = (page.locator(tag).bounding_box() for tag in ("del", "ins"))
    assert (old["y"], old["x"] < new["x"]) == (new["y"], True)

    third = put(node, f"log/{MARKUP}", MARKUP)
    expect(page.get_by_role("button", name="Show newer changes")).to_be_visible()
    expect_revisions(second, first)  # nothing moves while the keyboard is in the timeline
    page.get_by_label("Key prefix").focus()
    fourth = delete(node, "log/json")
    expect_revisions(fourth, third, second, first)
    page.get_by_label("Type of change").select_option("delete")
    expect_revisions(fourth)
    page.get_by_label("Type of change").select_option("")
    page.get_by_label("Author or message").fill("ONERROR")
    expect_revisions(second)
    go(page, f"history?key=log/json&until={third}")
    expect_revisions(second, first)
    press(page, "Follow live")
    expect_revisions(fourth, second, first)
    page.get_by_label("Until").fill("soon")
    page.keyboard.press("Enter")
    expect(page.get_by_text("This could not be loaded")).to_be_visible()

    go(page, f"history?revision={third}")
    expect(page.locator("ins")).to_have_text(MARKUP)
    page.set_viewport_size(PHONE)
    assert_fits(page)


def test_long_histories_and_large_revisions_are_paged(tabs, node):
    put_all(node, (f"paged/{number:04}" for number in range(1200)))
    headers, _ = send(node, "DELETE", "/kv?prefix=paged/")
    revision = int(headers["X-Revision"])
    page = tabs.open(node, "history?prefix=paged/")
    entries = page.locator(".history-entry")
    expect(entries).to_have_count(100)
    expect(entries.first).to_contain_text("and at least 198 more")
    expect(entries.last).to_contain_text("paged/1101")
    press(page, "Older changes")
    expect(entries.first).to_contain_text("paged/1100")
    page.get_by_label("Key prefix").fill("paged/1199")  # A new search starts at the newest change.
    expect(entries).to_have_count(2)

    dialog = start_undo(page, revision)
    expect(dialog.locator("code")).to_have_text(
        f"anchor.pyz undo {revision} --endpoints={page.url.partition('/ui/')[0]}"
    )
    submit(page, "Close")
    press(page, "Show more keys")
    expect(page.locator(".history-change")).to_have_count(40)

    expect(entries.first).to_contain_text(f"#{revision}")
    entries.nth(1).hover()
    put(node, "paged/new")
    press(page, "Show newer changes")
    expect(entries.first).to_contain_text("paged/new")


def test_undo_previews_and_follows_the_rules_of_the_command_line(tabs, node):
    put(node, "undo/binary", b"\xff\r\n")
    put_all(node, ["undo/deleted", "undo/given-ttl", "undo/restored"])
    put(node, "undo/had-ttl", query="?ttl=1h")
    revision = transact(
        node,
        {"put": "undo/binary", "value": "text"},
        {"put": "undo/created", "value": "new"},
        {"delete": "undo/deleted"},
        {"put": "undo/given-ttl", "value": "w", "ttl": "1h"},
        {"delete": "undo/had-ttl"},
        {"put": "undo/lock", "value": "held", "session": open_session(node)},
        {"put": "undo/restored", "value": "w"},
    )
    put(node, "undo/restored")
    page = tabs.open(node, "history")
    dialog = start_undo(page, revision)
    expect(dialog).to_contain_text(
        "4 keys in one transaction: 1 to create, 2 to update, 1 to delete"
    )
    expect(dialog).to_contain_text("Skipped because of a TTL or session: 2 keys")
    expect(dialog).to_contain_text("Already back in the earlier state: 1 key")
    expect(dialog.locator("details").first).to_contain_text("ff 0d 0a")
    assert value_of(node, "undo/created") == b"new"
    submit(page, "Change 4 keys")

    expected = {"binary": b"\xff\r\n", "created": None, "deleted": b"v", "given-ttl": b"v"}
    expected |= {"had-ttl": None, "lock": b"held", "restored": b"v"}
    assert {name: value_of(node, f"undo/{name}") for name in expected} == expected
    assert ends_of(node, "undo/given-ttl") == {}
    expect(page.get_by_role("link", name=f"Undo revision {revision}")).to_be_visible()
    expect(start_undo(page, revision)).to_contain_text("There is nothing left to undo")


def test_undo_never_overwrites_a_later_change(tabs, node):
    page = tabs.open(node, "history")
    put_all(node, ["clash/a", "clash/b"])
    revision = transact(node, {"put": "clash/a", "value": "w"}, {"delete": "clash/b"})
    dialog = start_undo(page, revision)
    expect(dialog).to_contain_text("2 keys in one transaction")
    put(node, "clash/b")
    later = delete(node, "clash/b")
    press(dialog, "Change 2 keys")
    expect(dialog.get_by_role("listitem")).to_contain_text(f"clash/bdeleted at revision {later}")
    press(dialog, "Change 1 key")
    expect(dialog.get_by_label("Undo only the other keys")).to_be_focused()
    assert value_of(node, "clash/a") == b"w"
    submit(page, "Cancel")

    def write_first(route):
        put(node, "clash/a", "at the last moment")
        route.continue_()

    go(page, f"history?revision={revision}&key=clash/a")
    expect(page.locator(".history-change")).to_have_count(1)
    press(page, "Undo…")
    page.route("**/txn", write_first)
    press(dialog, "Change 1 key")
    expect(dialog.get_by_role("listitem")).to_contain_text("clash/awritten at")
    expect(dialog).to_contain_text("The change was not undone.")
    assert value_of(node, "clash/a") == b"at the last moment"


def test_a_search_says_how_far_back_it_has_got(tabs, node):
    wanted = put(node, "far/k", message="needle")
    *_, last = (put(node, "far/k") for _ in range(35))
    page = tabs.blank(node)
    page.route(
        re.compile(r"/history\?.*limit=1000"),
        lambda route: route.continue_(url=route.request.url.replace("limit=1000", "limit=1")),
    )
    page.goto(f"{origin(node)}/ui/#/history?prefix=far/&text=needle")
    expect(page.get_by_text(f"No match after revision {last - 29}")).to_be_visible()
    press(page, "Search older changes")
    expect(page.locator(".history-number")).to_have_text([f"#{wanted}"])


@pytest.mark.parametrize("path", ["history", "revision"])
def test_the_view_recovers_from_a_failed_first_load(tabs, node, path):
    revision = put(node, "recover/k")
    page = tabs.blank(node)
    page.route(re.compile(rf"\d/{path}(\?|$)"), lambda route: route.abort())
    page.goto(f"{origin(node)}/ui/#/history?revision={revision}")
    expect(page.locator(".history-timeline")).to_contain_text("This could not be loaded")
    page.unroute_all()
    expect(page.locator(".history-entry").first).to_contain_text("recover/k")
    expect(page.locator(".history-change")).to_contain_text("recover/k")


def test_the_view_recovers_if_its_code_could_not_be_loaded(tabs, node):
    put(node, "recover/code")
    page = tabs.blank(node)
    page.route("**/views/history/index.js", lambda route: route.abort())
    page.goto(f"{origin(node)}/ui/#/locks")
    expect(page.get_by_role("heading", level=1)).to_be_visible()
    page.route("**/whoami", lambda route: route.abort())
    go(page, "history")
    expect(page.get_by_text("This view could not be loaded")).to_be_visible()
    expect(page.get_by_role("alert")).to_contain_text("is not responding")
    page.wait_for_event("requestfailed", lambda request: request.url.endswith("/whoami"))
    page.unroute_all()
    expect(page.locator(".history-entry").first).to_contain_text("recover/code")
    assert "views/history/index.js" in tabs.problems.pop()


def test_a_future_revision_is_named_as_it_was_given(tabs, node):
    page = tabs.open(node, "history?revision=999999")
    expect(page.get_by_text("Revision 999999 does not exist yet")).to_be_visible()


def test_the_first_revision_is_shown_although_none_precedes_it(tabs, tmp_path):
    with running_cluster(tmp_path, 1) as fresh:
        put(fresh.nodes[0], "first")
        page = tabs.open(fresh.nodes[0], "history?revision=1")
        expect(page.locator(".history-detail")).to_contain_text("Nothing to show")


def test_a_revision_draws_only_the_start_of_a_long_diff(tabs, node):
    for word in ("old", "new"):
        revision = put(node, "rewritten/file", "".join(f"{word} {n}\n" for n in range(300)))
    page = tabs.open(node, f"history?revision={revision}")
    expect(page.locator(".diff")).to_contain_text("Not shown yet: 200 changed lines")
    press(page, "Undo…")
    expect(page.get_by_role("dialog").locator("ins")).to_have_count(300)  # a preview shows all


def test_expiring_keys_can_be_hidden(tabs, cluster):
    node = cluster.nodes[0]
    put(node, "hide/kept"), put(node, "hide/ttl", query="?ttl=1h")
    page = tabs.open(node, "history?prefix=hide/")
    expect(page.locator(".history-entry")).to_have_count(2)
    page.get_by_label("Hide expiring keys").check()
    expect(page.locator(".history-entry")).to_contain_text(["hide/kept"])
    expect(page.locator(".history-entry")).to_have_count(1)


def test_the_timeline_says_where_an_incomplete_history_begins(tabs, tmp_path):
    with running_cluster(
        tmp_path, 1, f"--backup-to={tmp_path / 'backups'}", "--backup-continuous"
    ) as cluster:
        (node,) = cluster.nodes
        *_, last = (put(node, key) for key in ("gone/a", "kept/a", "kept/b"))
        put(node, "kept/c")
        page = tabs.open(node, "history")
        timeline = page.locator(".history-scroll")
        expect(timeline).to_contain_text("No older changes.")
        send(node, "POST", "/compact", b'{"revision": %d}' % last)
        for prefix, shown in (("gone/", "No matching changes"), ("kept/", "kept/c")):
            go(page, f"history?prefix={prefix}")
            for text in (shown, f"The history begins at revision {last} (", "--archive"):
                expect(timeline).to_contain_text(text)
        page.close()


def test_the_keys_of_a_load_test_are_hidden_unless_they_are_searched_for(tabs, node):
    key = "loaded/anchor-bench-0123456789ab/7"
    put_all(node, ["loaded/k", key])
    page = tabs.open(node, "history?prefix=loaded/")
    expect(page.locator(".history-key .truncate")).to_have_text(["loaded/k"])
    page.get_by_label("Key prefix").fill("loaded/anchor-bench-")
    expect(page.locator(".history-key .truncate")).to_have_text([key])


def test_a_view_that_failed_during_an_earlier_outage_is_loaded_again(tabs, node):
    put(node, "recover/later")
    page = tabs.blank(node)
    page.route("**/views/history/index.js", lambda route: route.abort())
    with page.expect_event("requestfailed", lambda request: "history/index" in request.url):
        page.goto(f"{origin(node)}/ui/#/locks")
    page.unroute_all()
    go(page, "history")
    expect(page.locator(".history-entry").first).to_contain_text("recover/later")
    assert "views/history/index.js" in tabs.problems.pop()
