"""When the event loop counts as saturated, in virtual time."""

from __future__ import annotations

from collections.abc import Callable
from unittest.mock import Mock

import pytest

from anchor.admission import control
from tests.support.clock import Clock


class Watcher:
    """A watcher of the event loop, which the test fires."""

    def __init__(self) -> None:
        self.callback: Callable[[], None] | None = None

    def start(self, callback: Callable[[], None], **_: object) -> None:
        self.callback = callback

    again = start

    def stop(self) -> None:
        self.callback = None

    def fire(self) -> None:
        if self.callback is not None:
            self.callback()


class Loop:
    """Runs an active ``AdmissionControl``, with a policy that records its ticks."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.clock, self.kernel_clock = Clock(100.0), Clock(5.0)
        self.prepare, self.check, self.ticker = Watcher(), Watcher(), Watcher()
        self.policy = Mock(is_at_rest=False, refused=(), can_start=False)
        hub = Mock()
        hub.loop.prepare.return_value, hub.loop.check.return_value = self.prepare, self.check
        hub.loop.timer.return_value = self.ticker
        monkeypatch.setattr(control, "get_hub", lambda: hub)
        monkeypatch.setattr(control, "monotonic", self.clock)
        monkeypatch.setattr(control, "busy_seconds", self.kernel_clock)
        monkeypatch.setattr(control, "AdmissionPolicy", lambda: self.policy)
        self.admission = control.AdmissionControl()
        self.admission.note_unread()

    def is_saturated_by(self, *, work: float, poll: float, reported: float) -> bool:
        """Run three iterations and a tick. The kernel reports some of their seconds as busy."""
        for _ in range(3):
            self.clock.now += work
            self.prepare.fire()
            self.clock.now += poll
            self.check.fire()
            self.kernel_clock.now += reported
        self.ticker.fire()
        return self.policy.tick.call_args.kwargs["is_saturated"]


@pytest.fixture
def loop(monkeypatch: pytest.MonkeyPatch) -> Loop:
    return Loop(monkeypatch)


def test_work_saturates_the_loop_even_if_the_hypervisor_steals_most_of_its_time(loop: Loop) -> None:
    assert not loop.is_saturated_by(work=0.1, poll=0.9, reported=0.01)
    assert loop.is_saturated_by(work=0.8, poll=0.2, reported=0.08)
    assert not loop.is_saturated_by(work=0.6, poll=0.4, reported=0.6)


def test_waiting_for_a_core_after_a_poll_saturates_the_loop(loop: Loop) -> None:
    assert loop.is_saturated_by(work=0.3, poll=0.7, reported=0.9)


def test_a_node_at_rest_times_no_polls(loop: Loop) -> None:
    loop.policy.is_at_rest = True
    loop.ticker.fire()
    assert [each.callback for each in (loop.prepare, loop.check, loop.ticker)] == [None] * 3
    loop.clock.now += 60
    loop.policy.is_at_rest = False
    loop.admission.note_unread()
    loop.check.fire()  # The loop was already about to poll.
    assert loop.is_saturated_by(work=0.8, poll=0.2, reported=0.08)
