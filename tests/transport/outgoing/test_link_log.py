"""Which link state changes are logged, at which level, and how often."""

from __future__ import annotations

import logging

import pytest

from anchor.transport.outgoing.link import LinkLog
from tests.support.clock import Clock

JOINING = "stream rejected: not in a cluster yet"


@pytest.fixture
def clock() -> Clock:
    """Return a fake clock."""
    return Clock(100.0)


@pytest.fixture
def log(clock: Clock, caplog: pytest.LogCaptureFixture) -> LinkLog:
    """Return the log for member b, with all levels captured."""
    caplog.set_level(logging.DEBUG, "anchor.transport")
    return LinkLog("b", "b:1", clock)


def logged(caplog: pytest.LogCaptureFixture) -> list[tuple[str, str]]:
    """Return the level and text of each line above DEBUG."""
    return [(r.levelname, r.getMessage()) for r in caplog.records if r.levelname != "DEBUG"]


def test_each_reason_is_logged_once_per_outage(
    log: LinkLog, clock: Clock, caplog: pytest.LogCaptureFixture
) -> None:
    """Even if reasons alternate or differ in their numbers."""
    log.connected()
    for round_number in range(20):
        log.failed("connection refused")
        clock.now += 11
        log.failed(f"no response for 1.{round_number} s")
        clock.now += 11
    assert logged(caplog) == [
        ("INFO", "connected to b at b:1"),
        ("WARNING", "lost b at b:1: connection refused"),
        ("INFO", "cannot reach b at b:1: no response for 1.0 s"),
    ]
    log.connected()
    log.failed("connection refused")
    assert logged(caplog)[-1] == ("WARNING", "lost b at b:1: connection refused")


def test_distinct_reasons_are_bounded(
    log: LinkLog, clock: Clock, caplog: pytest.LogCaptureFixture
) -> None:
    for number in range(500):
        log.failed("x" * number)
        clock.now += 11
    assert len(logged(caplog)) <= 16


def test_stopping_member_is_logged_as_info(log: LinkLog, caplog: pytest.LogCaptureFixture) -> None:
    log.connected()
    log.failed("stopping")
    log.failed("stopping")
    assert logged(caplog)[1:] == [("INFO", "b is stopping")]


def test_joining_member_is_logged_only_at_debug(
    log: LinkLog, clock: Clock, caplog: pytest.LogCaptureFixture
) -> None:
    log.connected()
    for _ in range(20):
        log.failed(JOINING)
        clock.now += 0.2
    log.connected()
    clock.now += 60
    log.failed(JOINING)
    assert logged(caplog) == [("INFO", "connected to b at b:1")]


@pytest.mark.parametrize("connected_before", [True, False])
def test_member_joining_for_over_five_seconds_is_one_warning(
    log: LinkLog, clock: Clock, caplog: pytest.LogCaptureFixture, *, connected_before: bool
) -> None:
    if connected_before:
        log.connected()
    caplog.clear()
    for _ in range(100):
        log.failed(JOINING)
        clock.now += 0.25
    prefix = "lost" if connected_before else "cannot reach"
    assert logged(caplog) == [("WARNING", f"{prefix} b at b:1: {JOINING}")]
