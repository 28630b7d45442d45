"""The locks screen."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.tui.model.locks import LockPage, Place, locks_in
from anchor.tui.views import locks
from anchor.tui.widgets.text import UNKNOWN
from tests.tui.drawing import Drawn
from tests.tui.store import Store
from tests.tui.test_keys_that_end import pass_time

if TYPE_CHECKING:
    import pytest


def place(lock: str, who: str | None, token: int, *, holds: bool = False) -> Place:
    """Return an entry of a lock's queue."""
    key = f"{lock}/{token:016x}".encode()
    raw = None if who is None else who.encode()
    return Place(lock.encode(), holds, raw, token, 12.0, key)


NIGHTLY = [
    place("nightly", "ann", 12, holds=True),
    place("nightly", "bob", 15),
    place("nightly", None, 16),
]


def looking(*places: Place) -> Drawn:
    """Open the locks screen with these entries."""
    store = Store()
    store.places = list(places)
    for each in places:
        store.put(each.key, each.who or b"a long story")
    return Drawn(store=store).type("", "f6")


def rows(dashboard: Drawn) -> list[str]:
    """Return the rows below the headings."""
    lines = [" ".join(line.split()) for line in dashboard.text().splitlines()[5:-1]]
    return [line for line in lines if line]


def test_each_lock_is_shown_with_its_holder_and_who_waits_in_order() -> None:
    """The cursor stays on its entry when the lock changes hands."""
    dashboard = looking(*NIGHTLY).type("j")
    assert rows(dashboard) == [
        "nightly held by ann 12 12 s", "waits bob 15 12 s", f"waits {UNKNOWN} 16 12 s",
    ]  # fmt: skip
    dashboard.store.places = [NIGHTLY[1]._replace(holds=True), NIGHTLY[2]]
    pass_time(dashboard)
    assert rows(dashboard) == ["nightly held by bob 15 12 s", f"waits {UNKNOWN} 16 12 s"]
    assert "bob" in dashboard.marked()[1]


def test_the_key_that_keeps_a_place_is_one_step_away() -> None:
    dashboard = looking(*NIGHTLY).type("j", "enter")
    assert "KEYS  nightly/" in dashboard.text()
    assert "nightly/000000000000000f" in dashboard.text()
    dashboard.type("d").type("yes", "enter")
    assert NIGHTLY[1].key not in dashboard.store.entries


def test_a_click_selects_a_place_and_the_next_one_opens_it() -> None:
    dashboard = looking(*NIGHTLY)
    row = next(y for y, line in enumerate(dashboard.text().splitlines()) if "bob" in line)
    dashboard.click(10, row)
    assert "bob" in dashboard.marked()[1]
    dashboard.click(10, row)
    assert "KEYS  nightly/" in dashboard.text()


def test_locks_are_found_by_the_beginning_of_their_names() -> None:
    dashboard = looking(*NIGHTLY, place("weekly", "cid", 20, holds=True))
    assert "There are more" in dashboard.text()
    assert "cid" not in dashboard.text()
    pass_time(dashboard.type("/we", "enter"))
    assert rows(dashboard) == ["weekly held by cid 20 12 s"]
    assert "nightly" in dashboard.type("", "esc").text()


def test_locks_are_asked_for_while_they_are_shown_and_not_all_the_time(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The interval is one second, or longer if the request is slow."""
    dashboard = looking(*NIGHTLY)
    asked = dashboard.store.asked
    pass_time(dashboard, 10)
    assert dashboard.store.asked == asked + 10
    times = iter(range(100))
    monkeypatch.setattr(locks, "monotonic", lambda: next(times) / 4)
    pass_time(dashboard, 10)
    assert dashboard.store.asked == asked + 12
    assert " 8 s" in rows(dashboard)[0]  # counted down meanwhile
    asked = dashboard.store.asked
    pass_time(dashboard.type("p"), 10)
    pass_time(dashboard.type("p").type("", "f1"), 10)
    assert dashboard.store.asked == asked


def test_what_there_is_not_is_said() -> None:
    assert "No locks are held" in looking().text()
    dashboard = looking()
    dashboard.store.places = None
    assert "version cannot list locks" in pass_time(dashboard)


def test_an_answer_is_read_byte_for_byte() -> None:
    ends = {"session": "0" * 16, "seconds_left": 2.5}
    here = {"key": "n/0", "key_encoding": "utf-8", "token": 7, "ends": ends}
    lock = {
        "name": "/w==",
        "name_encoding": "base64",
        "holder": {**here, "value": "AAE=", "encoding": "base64"},
        "waiting": [{**here, "value": None, "encoding": None}],
    }
    first = Place(b"\xff", True, b"\0\1", 7, 2.5, b"n/0")
    page = LockPage((first, first._replace(holds=False, who=None)), True)
    assert locks_in({"locks": [lock], "next": "x"}) == page
