"""The guarantees of the table of settings: one revision, no lost change, no secret by accident."""

from __future__ import annotations

import json

import pytest
from playwright.sync_api import expect

from tests.support.ciphertexts import ENCRYPTED, ROTATED
from tests.support.console.key_store import (
    add_setting,
    go,
    press,
    put,
    put_values,
    send,
    setting,
    setting_field,
    submit,
    values_of,
)

pytestmark = pytest.mark.system


def test_settings_are_edited_despite_a_conflict_and_then_promoted(tabs, cluster):
    node = cluster.nodes[0]
    put_values(node, "story/a/", {"pool": "5", "old": "x", "key": ENCRYPTED, "word": "plain"})
    secrets = {"key": ROTATED.decode(), "word": ROTATED.decode()}
    put_values(node, "story/b/", {"pool": "1", "old": "kept", **secrets})
    page = tabs.open(node, "keys?prefix=story/a/")
    press(page, "Edit")
    setting_field(page, "pool").fill("20")
    press(page, "Remove old")
    add_setting(page, "new", "yes")
    page.get_by_label("Message").fill("Release 12")
    press(page, "Review")
    revision = put(node, "story/a/pool", "7")
    before = values_of(node, "story/a/")
    press(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text("Nothing was saved")
    conflict = page.get_by_role("region", name="story/a/pool")
    expect(conflict.locator(".line")).to_have_text(["5", "7", "7", "20"])
    press(page, "Save")
    expect(page.get_by_label("Overwrite the stored value")).to_be_focused()
    assert values_of(node, "story/a/") == before
    page.keyboard.press("Space")
    submit(page, "Save")
    _, history = send(node, "GET", f"/history?prefix=story/a/&since={revision}")
    changes = json.loads(history)["changes"]
    assert sorted(each["key"] for each in changes) == ["story/a/new", "story/a/old", "story/a/pool"]
    assert len({each["revision"] for each in changes}) == 1
    assert {each["message"] for each in changes} == {"Release 12"}

    go(page, "keys?prefix=story/a/&compare=story/b/")
    expect(setting(page, "key")).to_contain_text("May differ")
    page.get_by_label("Tick all except secrets").check()
    press(page, "Copy 2 keys to story/b/")
    submit(page, "Copy to story/b/")
    copied = {"pool": "20", "new": "yes", "old": "kept"}
    assert values_of(node, "story/b/") == copied | secrets

    expect(setting(page, "pool")).to_contain_text("Same")
    page.get_by_label("Copy key").check()
    page.get_by_label("Copy word").check()
    press(page, "Copy 2 keys to story/b/")
    expect(page.get_by_role("region", name="story/b/key")).to_contain_text("recipients may differ")
    press(page, "Copy to story/b/")
    expect(page.get_by_label("Save it anyway")).to_be_focused()
    page.keyboard.press("Space")
    submit(page, "Copy to story/b/")
    assert values_of(node, "story/b/") == copied | {"key": ENCRYPTED.decode(), "word": "plain"}
