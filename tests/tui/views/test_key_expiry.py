"""The keys screen while keys expire."""

from __future__ import annotations

from anchor.tui.model.expiry import KeyExpiry
from tests.tui.fake_client import FakeClient
from tests.tui.fake_dashboard import FakeDashboard
from tests.tui.views.support import advance


def browse(**seconds_left: float) -> FakeDashboard:
    """Open the keys screen with expiring keys, the cursor on the first."""
    store = FakeClient()
    for name, seconds in seconds_left.items():
        store.put(name.encode(), "v")
        store.expiries[name.encode()] = KeyExpiry("ttl 40 s", seconds)
    return FakeDashboard(store=store).type("", "f4")


def test_expiry_is_counted_down_locally_and_reloaded_at_half_time() -> None:
    """A session may have been renewed without any visible change."""
    dashboard = browse(a=40.0, b=7200.0)
    assert "2 h left" in dashboard.text()
    reads = dashboard.store.read_count
    screen = advance(dashboard, 19)
    assert dashboard.store.read_count == reads
    assert "21 s left" in screen
    assert "expires in 21 s  ttl 40 s" in screen
    assert "1 h left" in screen
    dashboard.store.expiries[b"a"] = KeyExpiry("ttl 40 s", 35.0)
    screen = advance(dashboard)
    assert dashboard.store.read_count == reads + 2  # the keys, and the value
    assert "35 s left" in screen
    assert "expires in 35 s" in screen
    assert "•" not in screen  # a renewal is not a change


def test_an_overdue_key_is_reloaded_each_second_until_it_is_gone() -> None:
    """Its deletion may take a few seconds, or wait for a leader."""
    dashboard = browse(a=1.0, b=7200.0)
    dashboard.store.expiries[b"a"] = KeyExpiry("ttl 40 s", 0.0)
    reads = dashboard.store.read_count
    assert "0 s left" in advance(dashboard, 5)
    assert dashboard.store.read_count == reads + 2 * 5
    dashboard.store.delete(b"a")
    assert " 0 s left" not in advance(dashboard)
    reads = dashboard.store.read_count
    advance(dashboard, 100)
    assert dashboard.store.read_count == reads


def test_a_key_rewritten_without_a_ttl_shows_no_expiry() -> None:
    dashboard = browse(a=40.0)
    del dashboard.store.expiries[b"a"]
    dashboard.store.put(b"a", "stays")
    screen = dashboard.keys_changed("a").text()
    assert "stays" in screen
    assert "left" not in screen
    assert "expires in" not in screen
