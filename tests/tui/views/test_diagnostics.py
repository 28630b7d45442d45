"""The diagnostics screen. ``test_screens.py`` has its layout, and ``test_live.py`` a real node."""

from dataclasses import replace

import pytest

from anchor.client import Refused, Unreachable
from anchor.tui.commands import DIAGNOSTICS
from tests.tui.diagnostics import DOCUMENTS, PLAN, RESULT
from tests.tui.fake_dashboard import FakeDashboard


def showing(name, document=None, **options):
    dashboard = FakeDashboard(**options)
    if document is not None:
        dashboard.store.routes[f"/{name}"] = document
    return dashboard.type(f":{name}", "enter")


def later(dashboard, seconds=60):
    dashboard.update(replace(dashboard.model, now=dashboard.model.now + seconds))
    return dashboard.text(80, 24)


@pytest.mark.system
@pytest.mark.parametrize("name", DIAGNOSTICS)
@pytest.mark.parametrize(
    ("error", "message"),
    [
        (Refused("forbidden", "the user u has no permission", 403), "Access denied: the user u"),
        (Unreachable("a:1: connection refused"), "failed: a:1: connection refused"),
    ],
)
def test_an_unavailable_diagnostic_says_why_and_recovers(name, error, message):
    dashboard = showing(name, error)
    assert message in later(dashboard)
    if "denied" in message:
        assert len(dashboard.store.requests) == 1
    dashboard.store.routes = DOCUMENTS
    assert message not in dashboard.type("r").text()


@pytest.mark.system
def test_only_the_visible_diagnostic_is_polled_and_du_never():
    for name, count in {"doctor": 2, "du": 1, "top": 2, "slow": 2, "bench": 1}.items():
        dashboard = showing(name)
        later(dashboard)
        later(dashboard.type("p"))
        later(dashboard.type("", "f1", "p", "r"))
        assert len(dashboard.store.requests) == count, name


def test_du_descends_returns_without_a_scan_and_opens_a_binary_key():
    dashboard = showing("du").type("", "enter")
    assert dashboard.store.requests[-1][0] == "/du?prefix=%2Fregistry%2Fpods%2F"
    dashboard.type("", "esc", "j")
    assert len(dashboard.store.requests) == 2
    assert dashboard.marked()[-1].endswith(r"/registry/\xff\x1b[2J")
    dashboard.store.put(b"/registry/\xff\x1b[2J", "found")
    assert "found" in dashboard.type("", "enter").text()


def test_top_ranks_by_bytes_and_omits_what_the_user_may_not_see():
    hidden = {"total": None, "clients": None, "restricted": True}
    text = showing("top", DOCUMENTS["/top"] | hidden).type("b").text()
    assert text.index("jobs/*") < text.index("app/config")
    assert ("that you may read" in text, "CLIENTS" in text) == (True, False)


def test_the_selected_slow_request_stays_selected_when_newer_ones_arrive():
    dashboard = showing("slow").type("j")
    slow = DOCUMENTS["/slow"]
    dashboard.store.routes["/slow"] = slow | {"requests": [slow["requests"][2], *slow["requests"]]}
    later(dashboard)
    assert any(row.endswith("grpc Range /registry/*") for row in dashboard.marked())


def test_the_cursor_reaches_the_lines_below_the_last_key_and_a_second_click_opens_a_prefix():
    dashboard = showing("du")
    assert "before compression" not in dashboard.text(80, 14)
    dashboard.press("G")
    assert "before compression" in dashboard.text(80, 14)
    dashboard.press("g")
    y = next(y for y, row in enumerate(dashboard.text().splitlines()) if "/registry/pods/" in row)
    for requests in 1, 2:
        dashboard.click(5, y)
        dashboard.text()
        assert len(dashboard.store.requests) == requests


@pytest.mark.system
def test_a_load_test_needs_a_confirmation_and_is_disabled_when_read_only():
    asked = showing("bench").type("", "enter", "enter", "esc")
    read_only = showing("bench", is_read_only=True).type("", "enter")
    assert "to confirm" not in read_only.text()
    assert "--read-only" in read_only.text()
    for dashboard in asked, read_only:
        assert all(fields["dry_run"] for _, fields in dashboard.store.requests)


def test_a_load_test_that_ends_early_says_why():
    dashboard = showing("bench")
    failure = {"error": {"detail": "the disk is full"}, "reads": None, "cleaned_up": False}
    dashboard.store.routes["/bench stream"] = [PLAN, RESULT | failure]
    text = dashboard.type("", "enter").type("bench", "enter").text()
    assert ("Stopped early: the disk is full" in text, "not deleted yet" in text) == (True, True)


@pytest.mark.system
@pytest.mark.parametrize("name", DIAGNOSTICS)
def test_a_field_of_another_type_never_ends_the_dashboard(name):
    dashboard = showing(name)
    for field in DOCUMENTS[f"/{name}"]:
        for value in None, 5, "x", [{}]:
            dashboard.store.routes[f"/{name}"] = DOCUMENTS[f"/{name}"] | {field: value}
            for key in "rjk":
                dashboard.press(key)
                assert name in dashboard.text(60, 14)
    dashboard.store.routes[f"/{name}"] = {}
    assert "unknown format" in dashboard.type("r").text()
