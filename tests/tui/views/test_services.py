"""The screen of services and rollouts."""

from anchor.client import Unreachable
from anchor.tui.model.services import Overview
from tests.tui.views.support import services_screen


def test_a_service_opens_with_its_failing_instance_first() -> None:
    dashboard = services_screen().type("/degraded", "enter", "pagedown", "enter")
    assert dashboard.marked()[1].split()[:2] == ["10.0.0.7:8081", "failing"]
    assert dashboard.type("", "esc").marked()[1].split()[1:4] == ["web", "degraded", "1/2"]


def test_the_cursor_stays_on_its_row_when_the_order_changes() -> None:
    dashboard = services_screen().type("G")
    dashboard.store.overview = Overview(dashboard.store.overview.rows[::-1])
    assert "api" in dashboard.type("r").marked()[1]


def test_the_last_rows_remain_with_a_warning_until_the_cluster_responds_again() -> None:
    dashboard = services_screen().type("", "enter")
    dashboard.store.error = Unreachable("no response")
    text = dashboard.type("r").text()
    assert "Not updated" in text
    assert "exited with 1" in text
    dashboard.store.error, dashboard.store.overview = None, Overview()
    text = dashboard.keys_changed(seconds=30).text()
    assert "Not updated" not in text
    assert "There is no service" in text


def test_a_failed_rollout_shows_its_next_steps_or_where_to_find_them() -> None:
    dashboard = services_screen()
    for screen in dashboard.text(80, 24), dashboard.type("", "enter").text(80, 24):
        assert "\n   anchor revert --endpoints=10.0.0.1:8001 shop/ --to 41\n" in screen
    assert "revert" not in dashboard.text(40, 12)
    assert "Next steps: anchor rollout rollouts/shop" in dashboard.text(40, 12)
