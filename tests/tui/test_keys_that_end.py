"""The keys screen while keys expire."""

from __future__ import annotations

from dataclasses import replace

from anchor.tui.model.ttl import Ending
from tests.tui.drawing import Drawn
from tests.tui.store import Store


def browse(**seconds_left: float) -> Drawn:
    """Open the keys screen with expiring keys, the cursor on the first."""
    store = Store()
    for name, seconds in seconds_left.items():
        store.put(name.encode(), "v")
        store.endings[name.encode()] = Ending("ttl 40 s", seconds)
    return Drawn(store=store).type("", "f4")


def pass_time(dashboard: Drawn, seconds: int = 1) -> str:
    """Advance time without any watch event, drawing each second; return the screen."""
    for _ in range(seconds):
        dashboard.update(replace(dashboard.report, now=dashboard.report.now + 1.0))
        dashboard.text()
    return dashboard.text()


def test_time_is_counted_down_without_asking_until_half_of_it_is_over() -> None:
    """A session may have been renewed without any visible change."""
    dashboard = browse(a=40.0, b=7200.0)
    assert "2 h left" in dashboard.text()
    asked = dashboard.store.asked
    shown = pass_time(dashboard, 19)
    assert dashboard.store.asked == asked
    assert "21 s left" in shown
    assert "expires in 21 s  ttl 40 s" in shown
    assert "1 h left" in shown
    dashboard.store.endings[b"a"] = Ending("ttl 40 s", 35.0)
    shown = pass_time(dashboard)
    assert dashboard.store.asked == asked + 2  # the keys, and the value
    assert "35 s left" in shown
    assert "expires in 35 s" in shown
    assert "•" not in shown  # a renewal is not a change


def test_a_key_whose_time_is_up_is_looked_at_each_second_until_it_is_gone() -> None:
    """Its deletion may take a few seconds, or wait for a leader."""
    dashboard = browse(a=1.0, b=7200.0)
    dashboard.store.endings[b"a"] = Ending("ttl 40 s", 0.0)
    asked = dashboard.store.asked
    assert "0 s left" in pass_time(dashboard, 5)
    assert dashboard.store.asked == asked + 2 * 5
    dashboard.store.delete(b"a")
    assert " 0 s left" not in pass_time(dashboard)
    asked = dashboard.store.asked
    pass_time(dashboard, 100)
    assert dashboard.store.asked == asked


def test_a_key_that_is_written_so_that_it_stays_has_no_time_left() -> None:
    dashboard = browse(a=40.0)
    del dashboard.store.endings[b"a"]
    dashboard.store.put(b"a", "stays")
    shown = dashboard.hear("a").text()
    assert "stays" in shown
    assert "left" not in shown
    assert "expires in" not in shown
