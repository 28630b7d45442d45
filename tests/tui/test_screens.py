"""Compares each screen with a stored copy, at common terminal sizes.

After an intended change, run with ``ANCHOR_REWRITE_SCREENS=1`` to rewrite ``screens/``, and review
the diff.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from anchor.tui.model.cluster import FailureCause, Sample, build_cluster
from anchor.tui.model.expiry import KeyExpiry
from anchor.tui.model.view_model import ViewModel
from anchor.tui.themes import to_ascii
from anchor.tui.views.health_banner import banner_lines
from tests.tui import clusters
from tests.tui.fake_client import FakeClient
from tests.tui.fake_dashboard import HEALTHY, FakeDashboard
from tests.tui.views.support import (
    NIGHTLY,
    incident_screen,
    jobs_screen,
    lock_entry,
    locks_screen,
    services_screen,
)

SCREENS = Path(__file__).parent / "screens"
SIZES = [(100, 30), (80, 24), (40, 12)]
FIVE = {"node1": 0, "node2": 0, "node3": 312, "node4": 31_200, "node5": 0}


def browsing() -> FakeDashboard:
    """Show one key in a list of several."""
    limits = '{"requests": 100, "burst": {"size": 20, "seconds": 5}}'
    store = FakeClient(
        motto="lose a node", config__flags="dark=on\nbeta=off", config__limits=limits
    )
    return FakeDashboard(store=store).type("", "f4", "enter", "j")


def history() -> FakeDashboard:
    """Show an earlier version of a key, just after other keys have changed."""
    dashboard = browsing().keys_changed("other")
    store = dashboard.store
    for burst in (30, 40):
        store.put(b"config/limits", f'{{"requests": 100, "burst": {burst}}}')
        store.stamps[store.revision] = 50 - burst, "ann", f"Allow bursts of {burst}"
        dashboard.keys_changed("config/limits", seconds=2.0)
    store.put(b"config/flags", "dark=off")
    store.put(b"config/hosts", "a b c")
    return dashboard.keys_changed("config/flags", "config/hosts").type("", "enter", "b")


def expiring_keys() -> FakeDashboard:
    """Show expiring keys."""
    store = FakeClient(workers__7="10.0.0.7", workers__8="10.0.0.8", workers__all="2")
    store.expiries[b"workers/7"] = KeyExpiry("ttl 15 s", 12.5)
    store.expiries[b"workers/8"] = KeyExpiry("session 0000000000700000", 3600.0)
    return FakeDashboard(store=store).type("", "f4", "enter", "j")


def locks() -> FakeDashboard:
    """Show the locks screen."""
    return locks_screen(lock_entry("jobs/weekly", "ann@desk-12", 1204, holds=True), *NIGHTLY[:2])


def unreachable() -> FakeDashboard:
    """Show a dashboard whose only endpoint is unreachable."""
    gone = Sample("localhost:8001", failing_since=1.0, error="localhost:8001: connection refused")
    return FakeDashboard(
        ViewModel(clusters.NOW, clusters.CLOCK, build_cluster([gone], clusters.NOW))
    )


SCENES: dict[str, Callable[[], FakeDashboard]] = {
    "cluster": FakeDashboard,
    "incident": incident_screen,
    "cluster_of_five_with_failures": lambda: FakeDashboard(
        clusters.view_model("node2", FIVE, down={"node1": 27.0, "node5": 400.0})
    ),
    "no_leader": lambda: FakeDashboard(clusters.view_model(None, HEALTHY, down={"node2": 1.0})),
    "quorum_lost": lambda: FakeDashboard(
        clusters.view_model(None, HEALTHY, down={"node1": 9.0, "node2": 9.0})
    ),
    "unreachable": unreachable,
    "node": lambda: FakeDashboard().type("", "f2"),
    "events": lambda: FakeDashboard().type("", "f3"),
    "keys": browsing,
    "key_history": history,
    "expiring_keys": expiring_keys,
    "locks": locks,
    "jobs": jobs_screen,
    "binary_value": lambda: FakeDashboard(store=FakeClient(blob=bytes(range(60, 160)))).type(
        "", "f4"
    ),
    "doctor": lambda: FakeDashboard().type(":doctor", "enter"),
    "du": lambda: FakeDashboard().type(":du /registry/", "enter"),
    "top": lambda: FakeDashboard().type(":top", "enter"),
    "slow": lambda: FakeDashboard().type(":slow", "enter"),
    "bench": lambda: FakeDashboard().type(":bench", "enter", "enter").type("bench", "enter"),
    "services": services_screen,
    "instances": lambda: services_screen().type("j", "enter"),
    "editing": lambda: browsing().type("e"),
    "help": lambda: FakeDashboard().type("?"),
    "confirmation": lambda: FakeDashboard().type(":member remove node1", "enter").type("node"),
}


@pytest.mark.system
@pytest.mark.parametrize("name", SCENES)
def test_screen_matches_the_stored_copy(name: str) -> None:
    dashboard = SCENES[name]()
    drawn = "\n".join(
        f"{f' {width} x {height} ':=^{width}}\n{dashboard.text(width, height)}"
        for width, height in SIZES
    )
    file = SCREENS / f"{name}.txt"
    if os.environ.get("ANCHOR_REWRITE_SCREENS"):
        file.write_text(f"{drawn}\n")
    assert drawn.splitlines() == file.read_text().splitlines()


@pytest.mark.system
@pytest.mark.parametrize("name", SCENES)
def test_every_drawn_character_has_an_ascii_replacement(name: str) -> None:
    text = SCENES[name]().text()
    ours = {character for character in text if not character.isascii()}
    assert "?" not in {to_ascii(character) for character in ours}


@pytest.mark.system
@pytest.mark.parametrize("name", SCENES)
def test_any_size_can_be_drawn(name: str) -> None:
    dashboard = SCENES[name]()
    for width, height in [(1, 1), (39, 12), (40, 13), (59, 18), (76, 15), (77, 40), (250, 80)]:
        canvas = dashboard.draw(width, height)
        assert [len(row) for row in canvas.rows] == [width] * height


@pytest.mark.parametrize(
    ("cause", "advice"),
    [(FailureCause.UNAUTHENTICATED, "--token-file"), (FailureCause.FORBIDDEN, "--state")],
)
def test_a_permission_error_is_shown_as_access_denied(cause, advice) -> None:
    denied = Sample("a:1", failing_since=1.0, error="the node's message", cause=cause)
    model = ViewModel(clusters.NOW, clusters.CLOCK, build_cluster([denied], clusters.NOW))
    assert banner_lines(model)[0] == "Access denied"
    assert advice in banner_lines(model)[1]


@pytest.mark.parametrize(("days", "shown"), [(2.0, "expires in 2 days"), (-0.1, "expired")])
def test_the_node_screen_shows_when_the_certificate_expires(
    monkeypatch: pytest.MonkeyPatch, days: float, shown: str
) -> None:
    """Only a node with TLS reports it."""
    status = clusters.status
    monkeypatch.setattr(
        clusters, "status", lambda *given: {**status(*given), "certificate_days_left": days}
    )
    assert (
        f"certificate {shown}"
        in FakeDashboard(clusters.view_model("node2", HEALTHY)).type("", "f2").text()
    )


@pytest.mark.parametrize("days", [None, 100.0])
def test_the_removal_of_a_member_mentions_its_certificate_only_with_tls(monkeypatch, days):
    status = clusters.status
    monkeypatch.setattr(
        clusters, "status", lambda *given: {**status(*given), "certificate_days_left": days}
    )
    text = FakeDashboard().type(":member remove node1", "enter").text()
    assert ("Its certificate stays valid" in text) is (days is not None)
