"""The cluster screen's line on rollouts, jobs and services."""

import pytest

from anchor.client import Unreachable
from anchor.tui.canvas import Style
from tests.tui import clusters
from tests.tui.fake_dashboard import HEALTHY, FakeDashboard
from tests.tui.views.support import advance, incident_screen

ROW = 5


def line(dashboard, width=80):
    return dashboard.text(width, 24).splitlines()[ROW].strip()


def styles(dashboard):
    return {style for character, style, _ in dashboard.draw(80, 24).rows[ROW] if character.strip()}


def test_each_problem_has_its_key_and_names_appear_where_they_fit():
    dashboard = incident_screen()
    assert line(dashboard) == "2 rollouts failed F8 · 1 job overdue F6 · 1 service down (web) F8"
    assert "1 job overdue (jobs/nightly) F6" in line(dashboard, 160)


@pytest.mark.parametrize(("word", "title"), [("job", "LOCKS"), ("service", "SERVICES")])
def test_a_click_opens_the_details(word, title):
    dashboard = incident_screen()
    dashboard.click(dashboard.text(80, 24).splitlines()[ROW].index(word), ROW)
    assert title in dashboard.text()


def test_it_polls_every_five_seconds_and_only_while_it_is_visible():
    dashboard = FakeDashboard().type("r")
    advance(dashboard, 14)
    assert dashboard.store.summary_count == 3
    advance(dashboard.type("", "f3"), 60)
    assert dashboard.store.summary_count == 3


def test_an_error_withdraws_the_claim_of_health():
    dashboard = FakeDashboard()
    assert line(dashboard) == "rollouts ok · jobs ok · services ok"
    dashboard.store.error = Unreachable("no response")
    assert line(dashboard.type("r")) == "applications not checked (no response)"
    assert styles(dashboard) == {Style.WARN}


def test_so_does_a_response_that_never_comes(monkeypatch):
    dashboard = FakeDashboard()
    assert "ok" in line(dashboard)
    monkeypatch.setattr(dashboard.tasks, "run", lambda *_: None)
    advance(dashboard, 16)
    assert line(dashboard) == "checking the applications…"


@pytest.mark.parametrize("down", [{"node2": 9.0}, dict.fromkeys(HEALTHY, 9.0)])
def test_nothing_is_requested_or_claimed_without_a_leader(down):
    dashboard = FakeDashboard(clusters.view_model(None, HEALTHY, down=down))
    assert line(dashboard) == "applications not checked"
    assert not dashboard.store.summary_count


def test_a_missing_permission_is_neither_healthy_nor_a_warning():
    dashboard = FakeDashboard()
    topic = {"topic": "jobs", "result": "denied", "summary": "jobs not checked", "detail": ""}
    dashboard.store.topics = [topic]
    assert (line(dashboard), styles(dashboard)) == ("jobs not checked", {Style.FAINT})
