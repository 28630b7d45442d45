"""What a node reports to systemd, and when."""

from __future__ import annotations

from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import gevent

from anchor.node.events import Events
from anchor.node.monitoring import sd_notify
from anchor.node.monitoring.health import Check
from anchor.node.monitoring.sd_notify import notify_until_stopped

if TYPE_CHECKING:
    import pytest

VOTER = Check("membership", True, "this node is a voter")
LEARNER = Check("membership", False, "this node is a learner")
LED = Check("leader", True, "n2 leads term 3")
LOST = Check("leader", False, "no leader is known here")


class Node:
    """A minimal node, with the notifications sent about it."""

    def __init__(self, *checks: Check, cluster_id: str = "c") -> None:
        self.checks = list(checks)
        self.cluster_id = cluster_id
        self.events = Events()
        self.told: list[tuple[str, ...]] = []
        manager: Any = SimpleNamespace(
            tell=lambda *lines: self.told.append(lines), watchdog_seconds=3600
        )
        itself: Any = self
        self.telling = gevent.spawn(notify_until_stopped, itself, manager)

    def health(self) -> list[Check]:
        return self.checks

    def await_told(self, line: str) -> tuple[str, ...]:
        """Wait for a notification with this line; return all its lines."""
        with gevent.Timeout(30):
            while not (found := [lines for lines in self.told if line in lines]):
                gevent.sleep(0.01)
        return found[-1]


def test_it_is_ready_once_it_serves_and_says_how_it_is_until_it_stops() -> None:
    """An event triggers a report at once, without waiting for the next watchdog ping."""
    node = Node(VOTER, LOST)
    gevent.sleep(2 * sd_notify.POLL_SECONDS)
    assert node.told == []
    node.checks = [VOTER, LED]
    assert node.await_told("READY=1")[1] == "STATUS=serving; n2 leads term 3"
    node.await_told("WATCHDOG=1")
    node.checks = [VOTER, LOST]
    node.events.emit("election", "n2 is gone")
    node.await_told("STATUS=not ready: no leader is known here")
    node.events.end()
    node.await_told("STOPPING=1")
    node.telling.join(30)
    assert node.telling.successful()


def test_others_may_be_started_after_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """An operator may start the hosts one by one."""
    monkeypatch.setattr(sd_notify, "READY_TIMEOUT_SECONDS", 0.2)
    nodes = Node(VOTER, LOST, cluster_id=""), Node(LEARNER, LED), Node(VOTER, LOST)
    for node in nodes:
        node.await_told("READY=1")
        node.events.end()
        node.telling.join(30)
