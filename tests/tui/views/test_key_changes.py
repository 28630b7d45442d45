"""The keys screen while keys change."""

from __future__ import annotations

from tests.tui.fake_client import FakeClient
from tests.tui.fake_dashboard import FakeDashboard


def browse(*names: str) -> FakeDashboard:
    """Open the keys screen with these keys, the cursor on the first."""
    store = FakeClient()
    for name in names:
        store.put(name.encode(), "as it was")
    return FakeDashboard(store=store).type("", "f4")


def rows(dashboard: FakeDashboard) -> list[str]:
    """Return the visible rows of keys, each with its marker and name."""
    lines = dashboard.text().splitlines()[4:-1]
    return [row for line in lines if (row := " ".join(line[:30].split()))]


def test_changed_keys_are_marked_briefly() -> None:
    """A change under a prefix marks the prefix, and deleted keys disappear."""
    dashboard = browse("a", "c", "d", "orders/1", "z")
    dashboard.store.put(b"b", "new")
    dashboard.store.put(b"d", "another")
    dashboard.store.put(b"orders/1", "another")
    dashboard.store.delete(b"c")
    dashboard.keys_changed("b", "c", "d", "orders/1")
    assert rows(dashboard) == ["a", "+ b", "• d", "• orders/", "z"]
    dashboard.keys_changed("nothing", seconds=5.0)
    assert rows(dashboard) == ["a", "b", "d", "▸ orders/", "z"]


def test_cursor_and_scroll_position_stay_on_their_keys() -> None:
    """If the selected key is deleted, the next one is selected."""
    dashboard = browse(*(f"key{number:03}" for number in range(100, 500)))
    dashboard.type("jjj", *["pagedown"] * 6, *["k"] * 5)
    before = rows(dashboard)
    assert dashboard.marked()[1].split()[0] == "key158"
    for number in range(60):
        dashboard.store.put(f"key0{number:02}".encode(), "x")
    dashboard.store.delete(b"key101")
    assert rows(dashboard.keys_changed()) == before
    assert dashboard.marked()[1].split()[0] == "key158"
    dashboard.store.delete(b"key158")
    assert dashboard.keys_changed("key158").marked()[1].split()[0] == "key159"
    assert "key000" in dashboard.type("g").keys_changed("none of them").text()


def test_keys_far_from_the_screen_are_reloaded_when_scrolled_to() -> None:
    dashboard = browse(*(f"key{number:03}" for number in range(450))).type("GGG")
    dashboard.store.delete(b"key000")
    dashboard.store.put(b"key449", "another")
    assert "• key449" in dashboard.keys_changed("key000", "key449").text()
    assert rows(dashboard.type("g").keys_changed("none of them"))[0] == "key001"
    dashboard.store.put(b"key449", "x" * 500)
    dashboard.keys_changed("key449")
    assert "500 B" in dashboard.type("GGG").text()


def test_a_value_updates_live_keeps_its_format_and_is_left_alone_while_edited() -> None:
    dashboard = browse("a").type("", "enter").type("v")
    dashboard.store.put(b"a", "<new>")
    assert "3c 6e 65 77 3e" in dashboard.keys_changed("a").text()
    dashboard.type("e")
    dashboard.store.put(b"a", "newer")
    assert "<new>" in dashboard.keys_changed("a").text()
    assert "6e 65 77 65 72" in dashboard.type("", "esc").keys_changed("other").text()


def test_reloads_are_rate_limited_without_losing_the_last_change() -> None:
    dashboard = browse("a")
    reads = dashboard.store.read_count
    for number in range(100):
        dashboard.store.put(b"a", f"{number}")
        dashboard.keys_changed("a", seconds=0.01)
    assert dashboard.store.read_count - reads < 30
    assert dashboard.is_stale
    assert "99" in dashboard.keys_changed("a").text()
    assert not dashboard.is_stale


def test_only_the_visible_prefix_is_watched_and_not_while_paused() -> None:
    dashboard = browse("a", "orders/1")
    assert dashboard.watched_prefix == b""
    assert dashboard.type("j", "enter").watched_prefix == b"orders/"
    assert dashboard.type("p").watched_prefix is None
    dashboard.store.put(b"orders/2", "new")
    assert "2" not in " ".join(rows(dashboard.keys_changed()))
    assert dashboard.type("p").watched_prefix == b"orders/"
    assert dashboard.type("", "f1").watched_prefix is None
