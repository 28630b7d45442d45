"""When the reconciler takes its next step, in virtual time."""

from unittest.mock import Mock

import pytest

from anchor.agent.delivery import reconciler
from anchor.agent.delivery.source import Input


class TimedEvent:
    """An event that is set at the given times."""

    def __init__(self, times):
        self.now, self._times = 0, times

    def clear(self):
        self._times = [each for each in self._times if each > self.now]

    def wait(self, seconds):
        self.now = min([self.now + seconds, *self._times])
        return self.now in self._times


@pytest.mark.parametrize(("last_write", "delivery"), [(0, 5), (40, 45), (1000, 100)])
def test_debounce_outlasts_a_slow_import_but_not_constant_writes(monkeypatch, last_write, delivery):
    subject = reconciler.Reconciler(Mock(), [b"app/"], Mock(), Mock(), debounce_seconds=5)
    subject._changed = writes = TimedEvent(range(0, last_write + 1, 4))
    monkeypatch.setattr(reconciler, "clock", lambda: writes.now)
    subject._await_quiet()
    assert writes.now == delivery


@pytest.mark.parametrize(("edit", "retry"), [(15, 20), (1000, 55)])
def test_an_edited_template_ends_the_backoff(edit, retry):
    event = TimedEvent([])
    target = Mock(digest_for=lambda _: str(event.now > edit))
    subject = reconciler.Reconciler(Mock(), [b"app/"], target, Mock())
    subject._woken, subject._keys = event, Input(1, {})
    subject._pause(55)
    assert event.now == retry
