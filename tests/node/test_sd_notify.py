"""What a node reports to systemd, and when."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import gevent
import pytest

from anchor.node import sd_notify
from anchor.node.events import Events
from anchor.node.monitoring.health import Check
from anchor.node.sd_notify import notify_until_stopped

VOTER = Check("membership", True, "this node is a voter")
LEARNER = Check("membership", False, "this node is a learner")
HAS_LEADER = Check("leader", True, "n2 leads term 3")
NO_LEADER = Check("leader", False, "no leader is known here")


class FakeNode:
    """A minimal node, with the notifications sent about it."""

    def __init__(self, *checks: Check, cluster_id: str = "c") -> None:
        self.checks = list(checks)
        self.state = SimpleNamespace(cluster_id=cluster_id)
        self.events = Events()
        self.notifications: list[tuple[str, ...]] = []
        manager: Any = SimpleNamespace(
            notify=lambda *lines: self.notifications.append(lines), watchdog_seconds=3600
        )
        node: Any = self
        self.notifying = gevent.spawn(notify_until_stopped, node, manager)

    def health(self) -> list[Check]:
        return self.checks

    def wait_for(self, line: str) -> tuple[str, ...]:
        """Wait for a notification with this line; return all its lines."""
        with gevent.Timeout(30):
            while not (matches := [lines for lines in self.notifications if line in lines]):
                gevent.sleep(0.01)
        return matches[-1]


def test_node_reports_ready_once_it_serves_and_then_its_status_until_it_stops() -> None:
    """An event triggers a report at once, without waiting for the next watchdog ping."""
    node = FakeNode(VOTER, NO_LEADER)
    gevent.sleep(2 * sd_notify.POLL_SECONDS)
    assert node.notifications == []
    node.checks = [VOTER, HAS_LEADER]
    assert node.wait_for("READY=1")[1] == "STATUS=serving; n2 leads term 3"
    node.wait_for("WATCHDOG=1")
    node.checks = [VOTER, NO_LEADER]
    node.events.emit("election", "n2 is gone")
    node.wait_for("STATUS=not ready: no leader is known here")
    node.events.end()
    node.wait_for("STOPPING=1")
    node.notifying.join(30)
    assert node.notifying.successful()


def test_readiness_does_not_wait_indefinitely_for_peers(monkeypatch: pytest.MonkeyPatch) -> None:
    """An operator may start the hosts one by one."""
    monkeypatch.setattr(sd_notify, "READY_TIMEOUT_SECONDS", 0.2)
    nodes = (
        FakeNode(VOTER, NO_LEADER, cluster_id=""),
        FakeNode(LEARNER, HAS_LEADER),
        FakeNode(VOTER, NO_LEADER),
    )
    for node in nodes:
        node.wait_for("READY=1")
        node.events.end()
        node.notifying.join(30)
