"""Tells the service manager how the node is, from the loop that all its work is done in.

It counts as started once it serves clients. Where it could not for want of others, that is not
waited for: they may be started after it, and only once this one is.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import gevent

if TYPE_CHECKING:
    from anchor.node.node import Node
    from anchor.system.sd_notify import ServiceManager

READY_TIMEOUT_SECONDS = 10.0  # with a cluster in which too few may be there yet
POLL_SECONDS = 0.1
# Between two messages: a third of the time that the watchdog gives, if there is one.
WATCHDOG_SHARE = 1 / 3
STATUS_SECONDS = 10.0


def notify_until_stopped(node: Node, manager: ServiceManager) -> None:
    """Tell it when the node is up, then how it is, until the node stops."""
    deadline = time.monotonic() + READY_TIMEOUT_SECONDS
    while not is_up(node) and time.monotonic() < deadline:
        gevent.sleep(POLL_SECONDS)
    manager.tell("READY=1", f"STATUS={status_line(node)}")
    pause_seconds = manager.watchdog_seconds * WATCHDOG_SHARE or STATUS_SECONDS
    while not node.events.has_ended:
        manager.tell("WATCHDOG=1", f"STATUS={status_line(node)}")
        if node.events.await_after(node.events.last_number, pause_seconds):
            gevent.sleep(POLL_SECONDS)  # more may follow, and be one message with it
    manager.tell("STOPPING=1", "STATUS=stops")


def is_up(node: Node) -> bool:
    """Whether it serves, or is about to look for a cluster, which may take any time."""
    if not node.cluster_id:
        return True
    return all(check.passed for check in node.health() if check.name != "membership")


def status_line(node: Node) -> str:
    """Say what it does, or why it is not ready."""
    checks = node.health()
    failures = [check.reason for check in checks if not check.passed]
    if failures:
        return f"not ready: {failures[0]}"
    return f"serves; {next(check.reason for check in checks if check.name == 'leader')}"
