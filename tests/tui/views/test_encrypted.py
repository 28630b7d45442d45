"""The dashboard marks encrypted values, and asks before plain text replaces one."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from anchor.client import Refused
from tests.support.ciphertexts import ENCRYPTED, ROTATED
from tests.tui.fake_client import FakeClient
from tests.tui.fake_dashboard import FakeDashboard

KEY = b"a.json"


def open_key(*values: bytes) -> FakeDashboard:
    store = FakeClient()
    for value in values:
        store.put(KEY, value)
    return FakeDashboard(store=store).type(":get a.json", "enter").keys_changed("other")


def test_the_value_and_its_earlier_versions_are_marked() -> None:
    value, _, history = open_key(ENCRYPTED, ROTATED).text().partition("BEFORE")
    assert "encrypted" in value
    assert "2 encrypted" in " ".join(history.split())
    assert "encrypted" not in open_key(b"1", b"2").text()


@pytest.mark.parametrize(
    ("keys", "saved"),
    [
        (["e", "home", "2", "ctrl-s"], b"2" + ENCRYPTED),
        (["e", "2", "ctrl-s"], ENCRYPTED + b"2"),
        (["b", "e", "ctrl-s"], b"1"),
    ],
    ids=["prepend", "append", "restore"],
)
def test_plain_text_needs_consent(keys: list[str], saved: bytes) -> None:
    dashboard = open_key(b"1", ENCRYPTED).type("", *keys)
    assert "without encryption" in dashboard.text()
    assert dashboard.store.entries[KEY].value == ENCRYPTED
    assert dashboard.type("yes", "enter").store.entries[KEY].value == saved


@pytest.mark.parametrize("keys", ["E", "be"])
def test_the_external_editor_does_not_open(keys: str) -> None:
    dashboard = open_key(b"two\nlines", ENCRYPTED).type(keys)
    assert "--recipient" in dashboard.text()
    assert dashboard.edit_request is None


def test_put_replaces_an_encrypted_value_only_with_another() -> None:
    dashboard = open_key(ENCRYPTED)
    assert "--recipient" in dashboard.type(":put a.json 2", "enter").text()
    assert dashboard.store.entries[KEY].value == ENCRYPTED
    dashboard.type(f":put a.json {ROTATED.decode()}", "enter")
    assert dashboard.store.entries[KEY].value == ROTATED


@pytest.mark.parametrize(
    ("read", "stored"),
    [
        (Refused("forbidden", "", 403), b"2"),
        (Refused("overloaded", "", 503), ENCRYPTED),
    ],
    ids=["write-only user", "failed read"],
)
def test_put_is_unchecked_only_without_read_permission(read: Refused | None, stored: bytes) -> None:
    store = FakeClient(a=ENCRYPTED)
    store.entry = Mock(side_effect=[read])
    FakeDashboard(store=store).type(":put a 2", "enter")
    assert store.entries[b"a"].value == stored


def test_a_key_that_is_encrypted_during_an_edit_needs_consent() -> None:
    dashboard = open_key(b"1").type("e2")
    dashboard.store.put(KEY, ENCRYPTED)
    assert "without encryption" in dashboard.type("", "ctrl-s", "ctrl-s").text()
    assert dashboard.store.entries[KEY].value == ENCRYPTED


@pytest.mark.parametrize("current", [ROTATED, b"{}"], ids=["encrypted", "plain"])
def test_an_encrypted_version_is_restored_without_a_question(current: bytes) -> None:
    assert open_key(ENCRYPTED, current).type("be", "ctrl-s").store.entries[KEY].value == ENCRYPTED
