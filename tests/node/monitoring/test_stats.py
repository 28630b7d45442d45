"""The windows of a node's statistics."""

from types import SimpleNamespace

import pytest

from anchor.node.monitoring.stalls import WINDOW_SECONDS
from anchor.node.monitoring.stats import NodeStats
from anchor.node.recorders.timing import RECENT_SECONDS
from tests.node.monitoring.fake_node import FakeNode


def new_stats():
    """Return statistics, and a function that sweeps them at a given time."""
    node, clock = FakeNode(), SimpleNamespace(now=0.0)
    stats = NodeStats(node.replica, node.transport, node.events, 1.0, lambda: clock.now)

    def sweep_at(seconds):
        clock.now = seconds
        return stats.sweep()

    return stats, sweep_at


@pytest.mark.parametrize("per_second", [3, 5, 10])
def test_windows_do_not_depend_on_the_rate_of_sweeps(per_second):
    stats, sweep_at = new_stats()
    stats.requests.writes.add(0.01)
    stats.timer_fired(0.05)
    for sweep in range(1, (WINDOW_SECONDS + 2) * per_second):
        seconds = sweep / per_second
        assert sweep_at(seconds) == (sweep % per_second == 0)
        assert (stats.requests.status()["write_ms"]["p50"] is None) == (seconds >= RECENT_SECONDS)
        assert (stats.stalls.wall.value == 0) == (seconds >= WINDOW_SECONDS + 1)


def test_stall_that_is_longer_than_the_window_is_reported():
    stats, sweep_at = new_stats()
    stats.timer_fired(2 * WINDOW_SECONDS)
    sweep_at(2 * WINDOW_SECONDS)
    assert stats.stalls.wall.value == 2 * WINDOW_SECONDS
