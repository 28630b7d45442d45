"""Compares each screen with a stored copy, at common terminal sizes.

After an intended change, run with ``ANCHOR_REWRITE_SCREENS=1`` to rewrite ``screens/``, and review
the diff.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from anchor.tui.model.cluster import Sighting, cluster_of
from anchor.tui.model.ttl import Ending
from anchor.tui.model.view_model import Report
from anchor.tui.views.health_banner import wording
from anchor.tui.widgets.themes import in_ascii
from tests.tui import clusters
from tests.tui.drawing import WELL, Drawn
from tests.tui.store import Store
from tests.tui.test_locks import NIGHTLY, looking, place

if TYPE_CHECKING:
    from collections.abc import Callable

SCREENS = Path(__file__).parent / "screens"
SIZES = [(100, 30), (80, 24), (40, 12)]
FIVE = {"node1": 0, "node2": 0, "node3": 312, "node4": 31_200, "node5": 0}


def browsing() -> Drawn:
    """Show one key in a list of several."""
    limits = '{"requests": 100, "burst": {"size": 20, "seconds": 5}}'
    store = Store(motto="lose a node", config__flags="dark=on\nbeta=off", config__limits=limits)
    return Drawn(store=store).type("", "f4", "enter", "j")


def looking_back() -> Drawn:
    """Show an earlier version of a key, just after other keys have changed."""
    dashboard = browsing().hear("other")
    store = dashboard.store
    for burst in (30, 40):
        store.put(b"config/limits", f'{{"requests": 100, "burst": {burst}}}')
        dashboard.hear("config/limits", seconds=2.0)
    store.put(b"config/flags", "dark=off")
    store.put(b"config/hosts", "a b c")
    return dashboard.hear("config/flags", "config/hosts").type("", "enter", "b")


def ending() -> Drawn:
    """Show expiring keys."""
    store = Store(workers__7="10.0.0.7", workers__8="10.0.0.8", workers__all="2")
    store.endings[b"workers/7"] = Ending("ttl 15 s", 12.5)
    store.endings[b"workers/8"] = Ending("session 0000000000700000", 3600.0)
    return Drawn(store=store).type("", "f4", "enter", "j")


def locks() -> Drawn:
    """Show the locks screen."""
    return looking(place("jobs/weekly", "ann@desk-12", 1204, holds=True), *NIGHTLY[:2])


def nobody() -> Drawn:
    """Show a dashboard whose only endpoint is unreachable."""
    gone = Sighting("localhost:8001", failing_since=1.0, error="localhost:8001: connection refused")
    return Drawn(Report(clusters.NOW, clusters.CLOCK, cluster_of([gone], clusters.NOW)))


SCENES: dict[str, Callable[[], Drawn]] = {
    "cluster": Drawn,
    "cluster_of_five_with_failures": lambda: Drawn(
        clusters.report("node2", FIVE, down={"node1": 27.0, "node5": 400.0})
    ),
    "no_leader": lambda: Drawn(clusters.report(None, WELL, down={"node2": 1.0})),
    "quorum_lost": lambda: Drawn(clusters.report(None, WELL, down={"node1": 9.0, "node2": 9.0})),
    "unreachable": nobody,
    "node": lambda: Drawn().type("", "f2"),
    "events": lambda: Drawn().type("", "f3"),
    "keys": browsing,
    "key_history": looking_back,
    "expiring_keys": ending,
    "locks": locks,
    "editing": lambda: browsing().type("e"),
    "help": lambda: Drawn().type("?"),
    "confirmation": lambda: Drawn().type(":member remove node1", "enter").type("node"),
}


@pytest.mark.parametrize("name", SCENES)
def test_screen(name: str) -> None:
    dashboard = SCENES[name]()
    drawn = "\n".join(
        f"{f' {width} x {height} ':=^{width}}\n{dashboard.text(width, height)}"
        for width, height in SIZES
    )
    file = SCREENS / f"{name}.txt"
    if os.environ.get("ANCHOR_REWRITE_SCREENS"):
        file.write_text(f"{drawn}\n")
    assert drawn.splitlines() == file.read_text().splitlines()


@pytest.mark.parametrize("name", SCENES)
def test_all_that_is_drawn_has_a_stand_in_where_there_is_only_ascii(name: str) -> None:
    text = SCENES[name]().text()
    ours = {character for character in text if not character.isascii()}
    assert "?" not in {in_ascii(character) for character in ours}


@pytest.mark.parametrize("name", SCENES)
def test_any_size_is_drawn(name: str) -> None:
    dashboard = SCENES[name]()
    for width, height in [(1, 1), (39, 12), (40, 13), (59, 18), (76, 15), (77, 40), (250, 80)]:
        picture = dashboard.draw(width, height)
        assert [len(row) for row in picture.rows] == [width] * height


def test_who_may_not_look_is_told_so() -> None:
    refused = Sighting("a:1", failing_since=1.0, error="forbidden: the user u has no permission to")
    report = Report(clusters.NOW, clusters.CLOCK, cluster_of([refused], clusters.NOW))
    assert wording(report)[0] == "Access denied"
    assert "--token-file" in wording(report)[1]


@pytest.mark.parametrize(("days", "shown"), [(2.0, "expires in 2 days"), (-0.1, "expired")])
def test_the_node_screen_shows_when_the_certificate_expires(
    monkeypatch: pytest.MonkeyPatch, days: float, shown: str
) -> None:
    """Only a node with TLS reports it."""
    status = clusters.status
    monkeypatch.setattr(
        clusters, "status", lambda *given: {**status(*given), "certificate_days_left": days}
    )
    assert f"certificate {shown}" in Drawn(clusters.report("node2", WELL)).type("", "f2").text()
