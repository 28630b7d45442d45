"""The locks screen."""

from __future__ import annotations

import pytest

from anchor.tui.model.locks import LockEntry, LockPage, parse_locks
from anchor.tui.text import UNKNOWN
from anchor.tui.views import locks
from tests.tui.fake_dashboard import FakeDashboard
from tests.tui.views.support import NIGHTLY, advance, lock_entry, locks_screen


def rows(dashboard: FakeDashboard) -> list[str]:
    """Return the rows below the headings."""
    lines = [" ".join(line.split()) for line in dashboard.text().splitlines()[5:-1]]
    return [line for line in lines if line]


def test_each_lock_shows_its_holder_and_waiters_in_order() -> None:
    """The cursor stays on its entry when the lock changes hands."""
    dashboard = locks_screen(*NIGHTLY).type("j")
    assert rows(dashboard) == [
        "nightly held by ann 12 12 s", "waits bob 15 12 s", f"waits {UNKNOWN} 16 12 s",
    ]  # fmt: skip
    dashboard.store.lock_entries = [NIGHTLY[1]._replace(holds=True), NIGHTLY[2]]
    advance(dashboard)
    assert rows(dashboard) == ["nightly held by bob 15 12 s", f"waits {UNKNOWN} 16 12 s"]
    assert "bob" in dashboard.marked()[1]


def test_enter_opens_the_key_of_an_entry_so_that_it_can_be_deleted() -> None:
    dashboard = locks_screen(*NIGHTLY).type("j", "enter")
    assert "KEYS  nightly/" in dashboard.text()
    assert "nightly/000000000000000f" in dashboard.text()
    dashboard.type("d").type("yes", "enter")
    assert NIGHTLY[1].key not in dashboard.store.entries


def test_a_click_selects_an_entry_and_a_second_click_opens_it() -> None:
    dashboard = locks_screen(*NIGHTLY)
    row = next(y for y, line in enumerate(dashboard.text().splitlines()) if "bob" in line)
    dashboard.click(10, row)
    assert "bob" in dashboard.marked()[1]
    dashboard.click(10, row)
    assert "KEYS  nightly/" in dashboard.text()


def test_locks_are_filtered_by_prefix_and_a_partial_list_is_indicated() -> None:
    dashboard = locks_screen(*NIGHTLY, lock_entry("weekly", "cid", 20, holds=True))
    assert "There are more" in dashboard.text()
    assert "cid" not in dashboard.text()
    advance(dashboard.type("/we", "enter"))
    assert rows(dashboard) == ["weekly held by cid 20 12 s"]
    assert "nightly" in dashboard.type("", "esc").text()


def test_locks_are_polled_only_while_visible(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The interval is one second, or longer if the request is slow."""
    dashboard = locks_screen(*NIGHTLY)
    reads = dashboard.store.read_count
    advance(dashboard, 10)
    assert dashboard.store.read_count == reads + 10
    times = iter(range(100))
    monkeypatch.setattr(locks, "monotonic", lambda: next(times) / 4)
    advance(dashboard, 10)
    assert dashboard.store.read_count == reads + 12
    assert " 8 s" in rows(dashboard)[0]  # counted down meanwhile
    reads = dashboard.store.read_count
    advance(dashboard.type("p"), 10)
    advance(dashboard.type("p").type("", "f1"), 10)
    assert dashboard.store.read_count == reads


@pytest.mark.system
def test_a_message_says_that_no_locks_are_held() -> None:
    assert "No locks are held" in locks_screen().text()


def test_binary_names_and_values_are_parsed() -> None:
    ends = {"session": "0" * 16, "seconds_left": 2.5}
    common = {"key": "n/0", "key_encoding": "utf-8", "token": 7, "ends": ends}
    lock = {
        "name": "/w==",
        "name_encoding": "base64",
        "holders": [{**common, "value": "AAE=", "encoding": "base64"}],
        "waiting": [{**common, "value": None, "encoding": None}],
    }
    first = LockEntry(b"\xff", True, b"\0\1", 7, 2.5, b"n/0")
    page = LockPage((first, first._replace(holds=False, label=None)), True)
    assert parse_locks({"locks": [lock], "next": "x"}) == page
