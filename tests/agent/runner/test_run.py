"""What outlives a command, such as a logger, gets time to finish before it is stopped."""

from __future__ import annotations

import os
import shlex
import signal
import socket
import time
from types import SimpleNamespace

import pytest

from anchor.agent.runner import reaper
from anchor.agent.runner import run as runs
from anchor.agent.runner.command import Command
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

LOGGERS = [
    "tee log",
    "gzip | gunzip > log",
    'while read -r line; do /bin/echo "$line"; done > log',
]


@pytest.fixture
def start(tmp_path, monkeypatch):
    """Start a script whose leftovers may take as long as a busy machine needs."""
    monkeypatch.setattr(runs, "_REAPER_SOURCE", runs._REAPER_SOURCE + b"_FLUSH_SECONDS = 600")

    def start(script, grace_seconds, on_exit):
        words = "bash", "-c", f"cd {shlex.quote(str(tmp_path))}; {script}"
        return runs.Run(Command(words, {}, grace_seconds), on_exit)

    return start


@pytest.mark.parametrize("logger", LOGGERS)
@pytest.mark.parametrize(("ending", "code"), [("exit 3", 3), ("kill $$", -signal.SIGTERM)])
def test_the_exit_is_reported_at_once_and_the_logger_finishes(
    start, tmp_path, logger, ending, code
):
    os.mkfifo(go := tmp_path / "go")
    script = f"exec > >(read < go; {logger}); echo last words; {ending}"
    stopped = set()
    with start(script, 6000, lambda run: stopped.add(run.leftovers)) as run:
        eventually("the command has exited", lambda: run.has_exited)
        assert (run.exit_code, run.has_ended) == (code, False)
        go.write_text("\n")
        assert run.wait(60)
    assert (tmp_path / "log").read_text() == "last words\n"
    assert (run.has_ended, stopped, run.killed) == (True, {""}, "")


def test_a_short_grace_period_follows_a_wait_of_a_tenth_of_it(start):
    script = "trap '' TERM; sleep 600 & until grep -q sleep /proc/$!/comm; do :; done"
    stopped, started_at = set(), time.monotonic()
    with start(script, 3, lambda run: stopped.add(run.leftovers)) as run:
        assert run.wait(60)
    assert time.monotonic() - started_at >= 3.3
    assert (stopped, run.killed) == ({"", "sleep"}, "sleep")


@pytest.mark.parametrize(("exits_at", "count"), [(0, 1), (4, 1), (4.9, 1), (5.1, 2), (60, 2)])
def test_leftovers_get_a_second_sigterm_only_after_a_stop_that_outlasts_the_grace_period(
    monkeypatch, exits_at, count
):
    """In virtual time. The first SIGTERM comes at 0 s, and the grace period is 5 s."""
    now, signals = 0.0, []

    def reap():
        run.exit_code = 0 if signals and now >= exits_at else None
        return True

    def select(*_):
        nonlocal now
        now += 0.01
        return [[] if signals else [channel.fileno()]]

    run = SimpleNamespace(reap=reap, names=lambda: b"server", signal=signals.append)
    monkeypatch.setattr(reaper, "time", SimpleNamespace(clock_gettime=lambda _: now))
    monkeypatch.setattr(reaper, "select", SimpleNamespace(select=select))
    monkeypatch.setattr(reaper, "_watch_exits", lambda: -1)
    owner, channel = socket.socketpair()
    with owner, channel:
        owner.sendall(b"signal %d\n" % signal.SIGTERM)
        assert not reaper._supervise(run, channel.fileno(), reaper.NEVER, 5, keeps_daemons=False)
    assert signals == [signal.SIGTERM] * count
