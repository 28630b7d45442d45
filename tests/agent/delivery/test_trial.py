"""What a stop of ``exec`` during a trial says about the change, in virtual time."""

import math
from unittest.mock import Mock

import pytest

from anchor.agent.delivery import process_target
from anchor.agent.delivery.source import Input
from anchor.agent.delivery.target import DeliveryError, StoppedError
from anchor.agent.runner import checks
from anchor.agent.runner.command import Command


class Host:
    """A supervisor, its clock and its server's check."""

    def __init__(self, min_uptime):
        self.now, self.run, self._stop_at = 0.0, None, math.inf
        self.target = process_target.ProcessTarget(
            Command(("true",), {}), lambda keys: {"V": keys.keys[b"v"]}, self, Mock(),
            min_uptime, "check",
        )  # fmt: skip

    def change(self, healthy=(0, math.inf), stop_at=math.inf):
        """Restart the server, which responds only within the times ``healthy``."""
        self.now, self._healthy, self._stop_at = 0.0, healthy, stop_at
        self.target.change_for(Input(1, {b"app/": {b"v": repr((healthy, stop_at)).encode()}}))()

    def check(self, timeout):
        if self.is_finished() or not self._healthy[0] <= self.now < self._healthy[1]:
            self.now += timeout
            raise checks.CheckError("it hangs")

    def start(self, *_):
        self.run = Mock(has_exited=False)
        return self.run

    def end_run(self):
        pass

    def await_run(self, _run, seconds=0):
        self.now = max(self.now, min(self.now + seconds, self._stop_at))

    def is_finished(self):
        return self.now >= self._stop_at


@pytest.fixture(params=[10, 30, 300], ids="min-uptime={}".format)
def host(request, monkeypatch):
    host = Host(request.param)
    monkeypatch.setattr(process_target, "clock", lambda: host.now)
    monkeypatch.setattr(checks, "check_of", lambda *_: host.check)
    return host


NEVER_HEALTHY = 0, 0


@pytest.mark.parametrize("stop_at", [20, 25, 29])
def test_the_stop_of_a_liveness_probe_fails_a_change_that_hangs(host, stop_at):
    host.change()
    with pytest.raises(DeliveryError, match=r"not healthy.*it hangs"):
        host.change(NEVER_HEALTHY, stop_at)


@pytest.mark.parametrize("host", [300], indirect=True)
def test_a_hang_late_in_the_trial_fails_the_change_too(host):
    host.change()
    with pytest.raises(DeliveryError, match=r"not healthy when exec was stopped.*liveness"):
        host.change((0, 100), stop_at=120)


@pytest.mark.parametrize("host", [300], indirect=True)
@pytest.mark.parametrize("healthy", [(0, math.inf), (40, math.inf), (0, 95)])
def test_the_stop_of_a_server_that_has_just_been_healthy_is_clean(host, healthy):
    host.change()
    with pytest.raises(StoppedError):
        host.change(healthy, stop_at=100)


def test_an_early_stop_is_clean(host):
    host.change()
    with pytest.raises(StoppedError):
        host.change(NEVER_HEALTHY, stop_at=12)


@pytest.mark.parametrize("has_started_before", [False, True])
def test_the_stop_of_a_server_that_always_starts_slowly_is_clean(host, has_started_before):
    if has_started_before:
        host.change((25, math.inf))
    with pytest.raises(StoppedError):
        host.change((25, math.inf), stop_at=24)


def test_failed_checks_decide_nothing_before_the_trial_ends(host):
    host.change((host.target.trial_seconds + 10, math.inf))
    host.change()
    assert host.now == host.target.trial_seconds


@pytest.mark.parametrize("host", [30], indirect=True)
def test_the_stop_of_a_slow_server_is_clean_after_a_start_from_the_cache(host):
    host.target.cache = Mock(variables={"V": b"cached"})
    assert host.target.start_cached(OSError("no node responds"))
    with pytest.raises(StoppedError):
        host.change((25, math.inf), stop_at=24)
