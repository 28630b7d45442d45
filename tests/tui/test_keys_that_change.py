"""The keys screen while keys change."""

from __future__ import annotations

from tests.tui.drawing import Drawn
from tests.tui.store import Store


def browse(*names: str) -> Drawn:
    """Open the keys screen with these keys, the cursor on the first."""
    store = Store()
    for name in names:
        store.put(name.encode(), "as it was")
    return Drawn(store=store).type("", "f4")


def rows(dashboard: Drawn) -> list[str]:
    """Return the visible rows of keys, each with its marker and name."""
    lines = dashboard.text().splitlines()[4:-1]
    return [row for line in lines if (row := " ".join(line[:30].split()))]


def test_what_changes_is_marked_for_a_moment() -> None:
    """A change under a prefix marks the prefix, and deleted keys disappear."""
    dashboard = browse("a", "c", "d", "orders/1", "z")
    dashboard.store.put(b"b", "new")
    dashboard.store.put(b"d", "another")
    dashboard.store.put(b"orders/1", "another")
    dashboard.store.delete(b"c")
    dashboard.hear("b", "c", "d", "orders/1")
    assert rows(dashboard) == ["a", "+ b", "• d", "• orders/", "z"]
    dashboard.hear("nothing", seconds=5.0)
    assert rows(dashboard) == ["a", "b", "d", "▸ orders/", "z"]


def test_the_cursor_stays_on_its_key_and_the_screen_where_it_is() -> None:
    """If the selected key is deleted, the next one is selected."""
    dashboard = browse(*(f"key{number:03}" for number in range(100, 500)))
    dashboard.type("jjj", *["pagedown"] * 6, *["k"] * 5)
    before = rows(dashboard)
    assert dashboard.marked()[1].split()[0] == "key158"
    for number in range(60):
        dashboard.store.put(f"key0{number:02}".encode(), "x")
    dashboard.store.delete(b"key101")
    assert rows(dashboard.hear()) == before
    assert dashboard.marked()[1].split()[0] == "key158"
    dashboard.store.delete(b"key158")
    assert dashboard.hear("key158").marked()[1].split()[0] == "key159"
    assert "key000" in dashboard.type("g").hear("none of them").text()


def test_what_is_far_from_the_screen_is_read_when_one_comes_there() -> None:
    dashboard = browse(*(f"key{number:03}" for number in range(450))).type("GGG")
    dashboard.store.delete(b"key000")
    dashboard.store.put(b"key449", "another")
    assert "• key449" in dashboard.hear("key000", "key449").text()
    assert rows(dashboard.type("g").hear("none of them"))[0] == "key001"
    dashboard.store.put(b"key449", "x" * 500)
    dashboard.hear("key449")
    assert "500 B" in dashboard.type("GGG").text()


def test_a_value_changes_as_it_is_read() -> None:
    dashboard = browse("a").type("", "enter").type("v")
    dashboard.store.put(b"a", "<new>")
    assert "3c 6e 65 77 3e" in dashboard.hear("a").text()
    dashboard.type("e")
    dashboard.store.put(b"a", "newer")
    assert "<new>" in dashboard.hear("a").text()
    assert "6e 65 77 65 72" in dashboard.type("", "esc").hear("other").text()


def test_keys_that_change_all_the_time_are_read_now_and_then() -> None:
    dashboard = browse("a")
    asked = dashboard.store.asked
    for number in range(100):
        dashboard.store.put(b"a", f"{number}")
        dashboard.hear("a", seconds=0.01)
    assert dashboard.store.asked - asked < 30
    assert dashboard.is_behind
    assert "99" in dashboard.hear("a").text()
    assert not dashboard.is_behind


def test_nothing_is_followed_that_is_not_shown() -> None:
    dashboard = browse("a", "orders/1")
    assert dashboard.followed == b""
    assert dashboard.type("j", "enter").followed == b"orders/"
    assert dashboard.type("p").followed is None
    dashboard.store.put(b"orders/2", "new")
    assert "2" not in " ".join(rows(dashboard.hear()))
    assert dashboard.type("p").followed == b"orders/"
    assert dashboard.type("", "f1").followed is None
