"""The table of a prefix's settings, its editor, and the comparison of two prefixes."""

from __future__ import annotations

import pytest
from playwright.sync_api import expect

from anchor.conventions.rollouts import Attempt, encode
from tests.support.ciphertexts import ENCRYPTED
from tests.support.cluster.processes import running_cluster
from tests.support.console.key_store import (
    add_setting,
    delete,
    editor,
    ends_of,
    go,
    open_session,
    press,
    put,
    put_all,
    put_values,
    review_and_save,
    row,
    send,
    setting,
    setting_field,
    submit,
    token_with,
    value_of,
    values_of,
)
from tests.support.console.tabs import MARKUP, assert_fits

pytestmark = pytest.mark.extended


@pytest.fixture
def node(cluster):
    return cluster.nodes[0]


def names(page):
    return page.get_by_role("table").get_by_role("link")


def open_editor(tabs, node, prefix, values):
    put_values(node, prefix, values)
    page = tabs.open(node, f"keys?prefix={prefix}")
    press(page, "Edit")
    return page


def test_values_are_text_or_labels_and_can_be_filtered(tabs, node):
    shown = {
        "binary": (b"\0\1", "Binary, 2 B"),
        "empty": ("", "empty"),
        "lines": ("a\nb\n", "2 lines"),
        "long": ("x" * 2048 + "Thimble", "2.0 KiB"),
        "markup": (MARKUP, MARKUP),
        "secret": (ENCRYPTED, "Encrypted"),
        "thimble": ("v\n", "Ends with a newline"),
    }
    put_values(node, "table/", {name: value for name, (value, _) in shown.items()})
    page = tabs.open(node, "keys?prefix=table/")
    for name, (_, label) in shown.items():
        expect(setting(page, name)).to_contain_text(label)
    assert "anchor-age" not in page.content()
    page.get_by_label("Filter by name or value").fill("THIMBLE")
    expect(names(page)).to_have_text(["long", "thimble"])
    put(node, "table/later", "a thimble")
    expect(names(page)).to_have_text(["later", "long", "thimble"])


def test_an_edit_changes_only_the_bytes_that_were_typed(tabs, node):
    values = {"bom": "\ufeffa", "crlf": "a\r\nb\r\n", "mixed": "a\r\nb\n", "spaces": " a\t \n"}
    send(node, "PUT", "/kv/exact/%FF", b"a")
    page = open_editor(tabs, node, "exact/", values | {"emptied": "a", "untouched": "\r"})
    for name in ("bom", "crlf", "spaces", r"\xff"):
        setting_field(page, name).press("Control+Home")
        page.keyboard.type("!")
    setting_field(page, "emptied").fill("")
    expect(setting_field(page, "mixed")).to_have_count(0)
    press(page, "Open mixed in the editor")
    page.keyboard.type("!")
    press(page, "Done")
    add_setting(page, MARKUP, "")
    press(page, "Add a key")  # A row that stays blank is ignored.
    press(page, "Review")
    page.get_by_role("region", name="exact/emptied").get_by_label("Save it anyway").check()
    submit(page, "Save")
    assert send(node, "GET", "/kv/exact/%FF")[1] == b"!a"
    send(node, "DELETE", "/kv/exact/%FF")
    expected = {name: f"!{value}" for name, value in values.items()} | {"bom": "\ufeff!a"}
    assert values_of(node, "exact/") == expected | {"emptied": "", "untouched": "\r", MARKUP: ""}


def test_the_keyboard_saves_a_change_and_one_undo_takes_it_back(tabs, node):
    values = {"a": "1", "b": "2"}
    put_values(node, "typed/", values)
    page = tabs.open(node, "keys?prefix=typed/")
    expect(names(page)).to_have_count(2)
    page.get_by_label("Filter by name or value").focus()
    add = ("Tab", "Enter", "c", "Tab", "3")
    edit = (*["Shift+Tab"] * 2, "Enter", *["Shift+Tab"] * 3, "End", "0")
    for key in ("Tab", "Enter", *add, *edit, "Control+Enter"):
        page.keyboard.press(key)
    expect(page.get_by_role("region", name="Changes")).to_be_focused()
    page.keyboard.press("Control+Enter")
    expect(page.get_by_role("main").get_by_role("button", name="Edit")).to_be_focused()
    revision = page.locator(".toast").inner_text().split()[-1]
    assert values_of(node, "typed/") == {"a": "10", "c": "3"}
    go(page, f"history?revision={revision}")
    press(page, "Undo…")
    submit(page, "Change 3 keys")
    assert values_of(node, "typed/") == values


def test_unsaved_edits_are_discarded_only_after_a_question(tabs, node):
    page = open_editor(tabs, node, "left/", {"a": "1"})
    asks = "!dispatchEvent(new Event('beforeunload', {cancelable: true}))"
    assert not page.evaluate(asks)
    setting_field(page, "a").fill("2")
    assert page.evaluate(asks)
    page.keyboard.press("Escape")
    press(page.get_by_role("dialog", name="Discard your changes?"), "Cancel")
    go(page, "history")
    expect(page.locator(".view-history")).to_be_attached()
    expect(setting_field(page, "a")).to_have_value("2")
    press(page, "Cancel")
    submit(page, "Discard")
    assert values_of(node, "left/") == {"a": "1"}


def test_each_conflict_can_be_dropped_merged_or_overwritten(tabs, node):
    edited = ("dropped", "merged", "deleted", "leased", "encrypted")
    page = open_editor(tabs, node, "raced/", dict.fromkeys(edited, "old"))
    for name in edited:
        setting_field(page, name).fill("mine")
    put_values(node, "raced/", {"dropped": "theirs", "merged": "theirs", "encrypted": ENCRYPTED})
    delete(node, "raced/deleted")
    put(node, "raced/leased", "theirs", "?ttl=1h")
    press(page, "Review")
    press(page, "Save")
    expect(page.get_by_text("Someone else has changed 5 of these keys")).to_be_visible()
    press(page.get_by_role("region", name="raced/dropped"), "Drop my change")
    press(page.get_by_role("dialog"), "Edit")
    expect(setting_field(page, "dropped")).to_have_value("theirs")
    setting_field(page, "merged").fill("both")
    press(page, "Review")
    expect(page.get_by_label("Save it anyway")).to_be_visible()
    for consent in page.get_by_role("checkbox").all():
        consent.check()
    submit(page, "Save")
    expected = dict.fromkeys(edited, "mine") | {"dropped": "theirs", "merged": "both"}
    assert values_of(node, "raced/") == expected
    assert ends_of(node, "raced/leased") == {"ttl_seconds": 3600}


def test_the_review_asks_about_bad_syntax_and_about_plain_text(tabs, node):
    page = open_editor(tabs, node, "asked/", {"a.json": "{}", "secret": ENCRYPTED})
    bodies = []
    page.on("request", lambda request: bodies.append(request.post_data or ""))
    setting_field(page, "a.json").fill("{")
    press(page, "Open secret in the editor")
    page.get_by_role("textbox", name="Value", exact=True).fill("hunter2")
    press(page, "Done")
    press(page, "Review")
    expect(page.get_by_label("Save it anyway")).to_have_count(2)
    expect(page.get_by_role("region", name="asked/secret")).to_contain_text("without encryption")
    assert "hunter2" not in "".join(bodies)
    press(page, "Go to line 1")
    expect(setting_field(page, "a.json")).to_be_focused()


def test_a_rejected_save_keeps_the_edits_and_names_the_key(tabs, node):
    page = open_editor(tabs, node, "rejected/", {"a": "1"})
    add_setting(page, "a", "2")
    press(page, "Review")
    expect(page.get_by_role("alert")).to_contain_text("has rejected/a twice")
    page.get_by_label("Name", exact=True).fill("large")
    press(page, "Open large in the editor")
    editor(page).last.fill("x" * (3 << 20))
    press(page, "Done")
    press(page, "Review")
    expect(page.get_by_role("alert")).to_contain_text("at most 128 keys and 3 MiB")
    press(page, "Remove large")
    add_setting(page, "k" * 5000, "2")
    press(page, "Review")
    press(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text("(rejected/kkk")
    press(page.get_by_role("dialog"), "Edit")
    page.get_by_label("Name", exact=True).fill("b")
    review_and_save(page)
    assert values_of(node, "rejected/") == {"a": "1", "b": "2"}


def test_a_copy_has_at_most_128_keys(tabs, node):
    put_all(node, (f"full/a/{number:03}" for number in range(129)))
    page = tabs.open(node, "keys?prefix=full/a/&compare=full/b/")
    page.get_by_label("Tick all except secrets").check()
    expect(page.get_by_role("alert")).to_contain_text("at most 128 keys")
    expect(page.get_by_role("button", name="Copy 129 keys")).to_be_disabled()
    page.get_by_label("Copy 000").uncheck()
    press(page, "Copy 128 keys to full/b/")
    submit(page, "Copy to full/b/")
    assert len(values_of(node, "full/b/")) == 128


def test_keys_that_programs_own_are_neither_edited_nor_copied(tabs, node):
    put(node, "owned/a/ttl", "v", "?ttl=1h")
    put(node, "owned/a/lock", "v", f"?session={open_session(node)}")
    put(node, "owned/b/target", "other", "?ttl=1h")
    page = open_editor(tabs, node, "owned/a/", {"attempts/1": encode(Attempt("1")), "target": "v"})
    expect(page.locator("dialog .tone-warn")).to_have_text(["Record", "Session", "TTL"])
    expect(page.locator("textarea")).to_have_count(1)
    go(page, "keys?prefix=owned/a/&compare=owned/b/")
    expect(setting(page, "target")).to_contain_text("Differs")
    expect(page.get_by_role("checkbox")).to_have_count(0)


def test_differing_rows_are_first_and_a_changed_row_loses_its_tick(tabs, node):
    put_values(node, "order/a/", {"a": "same", "c": "1\n2", "d": "new"})
    put_values(node, "order/b/", {"a": "same", "b": "extra", "c": "1\n3"})
    page = tabs.open(node, "keys?prefix=order/a/")
    press(page, "Compare with…")
    page.keyboard.type("order/b\n")
    expect(names(page)).to_have_text(["c", "d", "b", "a"])
    press(page, "Diff of c")
    expect(page.locator(".changed .line")).to_have_text(["2", "3"])
    submit(page, "Close")
    page.get_by_label("Tick all except secrets").check()
    put(node, "order/a/d", ENCRYPTED)
    expect(page.get_by_label("Copy d")).not_to_be_checked()
    expect(page.get_by_role("button", name="Copy 1 key to order/b/")).to_be_enabled()
    page.get_by_role("link", name="Swap the direction").click()
    expect(page.get_by_role("button", name="Copy keys to order/a/")).to_be_disabled()


def test_a_key_beyond_an_incomplete_listing_does_not_look_missing(tabs, node):
    put_all(node, (f"partial/b/{number:03}" for number in range(501)))
    put_values(node, "partial/a/", {"0": "early", "500": "late"})
    page = tabs.open(node, "keys?prefix=partial/a/&compare=partial/b/")
    expect(setting(page, "0")).to_contain_text("no key")
    page.get_by_label("Filter by name or value").fill("late")
    expect(setting(page, "500")).to_contain_text("not loaded")
    expect(page.get_by_role("checkbox")).to_have_count(0)
    expect(page.get_by_text("This table is incomplete")).to_be_visible()

    page = open_editor(tabs, node, "partial/b/", {})
    add_setting(page, "500", "mine")
    press(page, "Review")
    press(page, "Save")
    expect(page.get_by_label("Overwrite the stored value")).to_be_visible()
    assert value_of(node, "partial/b/500") == b"v"


def test_large_values_end_the_table_and_its_reads_are_audited(tabs, tmp_path):
    with running_cluster(tmp_path, 1, "--audit-reads=large/,other/") as cluster:
        (node,) = cluster.nodes
        put_values(node, "large/", {f"{number:02}": "x" * 600_000 for number in range(20)})
        page = tabs.open(node, "keys?prefix=large/&compare=other/")
        expect(page.get_by_text("It has the first 6 keys of large/")).to_be_visible()
        page.close()
        assert node.stop() == 0
    for prefix in ("large/", "other/"):
        assert f"read the prefix {prefix} (list)" in node.log_path.read_text()


def test_a_user_gets_the_controls_that_the_permissions_allow(tabs, secure_cluster):
    node = secure_cluster.nodes[0]
    put_values(node, "may/staging/", {"a": "1", "b": "2"})
    put_values(node, "may/prod/", {"a": "3", "b": "4"})
    read = [{"prefix": "may/staging/"}, {"key": "may/prod/a"}]
    token = token_with(node, "promoter", read=read, write=[{"prefix": "may/prod/"}])
    page = tabs.open(node, "keys?prefix=may/staging/", token=token)
    expect(names(page)).to_have_text(["a", "b"])
    expect(page.get_by_role("button", name="Edit")).to_have_count(0)
    go(page, "keys?prefix=may/staging/&compare=may/hidden/")
    expect(setting(page, "a")).to_contain_text("no permission")
    go(page, "keys?prefix=may/prod/&compare=may/staging/")
    expect(page.get_by_text("Copying to may/staging/ needs write permission")).to_be_visible()
    expect(page.get_by_text("only the keys of may/prod/ that you may read")).to_be_visible()
    page.get_by_role("link", name="Swap the direction").click()
    page.get_by_label("Tick all except secrets").check()
    expect(setting(page, "b")).to_contain_text("no permission")
    press(page, "Copy 1 key to may/prod/")
    submit(page, "Copy to may/prod/")
    assert values_of(node, "may/prod/") == {"a": "1", "b": "4"}
    send(node, "DELETE", "/users/promoter")


def test_an_inner_prefix_is_no_part_of_the_outer_one(tabs, node):
    put_values(node, "outer/", {"a": "1", "eu/a": "2", "eu/b": "3"})
    for first, second in ("outer/", "outer/eu/"), ("outer/eu/", "outer/"):
        page = tabs.open(node, f"keys?prefix={first}&compare={second}")
        expect(names(page)).to_have_text(["a", "b"])


def test_a_phone_switches_between_the_tree_and_the_table(tabs, node):
    put(node, f"0phone/{'long-' * 30}", "value-" * 15)
    page = tabs.open(node, "keys", phone=True)
    row(page, "0phone/").click()
    expect(page.get_by_role("tree")).to_be_visible()
    press(page, "Show the settings")
    expect(page.get_by_role("table")).to_be_visible()
    assert_fits(page)
    press(page, "Back to the keys")
    expect(page.get_by_role("tree")).to_be_focused()
    go(page, f"keys?prefix=0phone/&compare={'long-' * 30}/")
    page.get_by_label("Tick all except secrets").check()
    assert page.locator(".keys-detail").evaluate("pane => pane.scrollWidth <= pane.clientWidth")
    page.get_by_role("button", name="Copy 1 key").click()
    expect(page.get_by_role("button", name="Cancel")).to_be_in_viewport(ratio=1)
