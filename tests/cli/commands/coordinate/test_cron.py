"""``cron`` as a process, against a real node."""

from __future__ import annotations

import contextlib
import ctypes
import json
import os
import shlex
import signal
import subprocess
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from unittest import mock

import pytest

from anchor.agent.runner.supervisor import Stopped
from anchor.cli.commands.coordinate import cron as cron_command
from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import RunSubcommand
from anchor.client import Client, internal
from anchor.client.ticks.protocol import TickProtocol
from anchor.conventions.jobs import Record
from tests.support.cli.processes import COMMAND, environment, run
from tests.support.cluster.processes import is_running, running_cluster
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

PR_SET_CHILD_SUBREAPER = 36


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), 1) as running:
        yield running.nodes[0]


@contextlib.contextmanager
def cron(node, *arguments, script, preexec_fn=None):
    options = (f"--endpoints=127.0.0.1:{node.http_port}", "--", "sh", "-c", script)
    with subprocess.Popen(
        [*COMMAND, "cron", *arguments, *options],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        env=environment(TZ="Asia/Tokyo"),
        text=True,
        preexec_fn=preexec_fn,  # noqa: PLW1509 - takes no lock
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def read_until(process, text):
    seen = ""
    for line in process.stdout:
        if text in line:
            return line.strip()
        seen += line
    pytest.fail(f"the output ended without {text!r}:\n{seen}")


def test_cron_takes_a_name_a_schedule_and_a_command():
    arguments = ["cron", "n", "*/5 * * * *", "--timezone", "CET", "--grace", "2h", "--", "x", "-v"]
    assert parse_command_line(arguments, {}, "anchor") == RunSubcommand(
        "cron",
        ("n", "*/5 * * * *"),
        options={"timezone": "CET", "grace": 7_200_000},
        command=("x", "-v"),
    )
    unquoted = parse_command_line(["cron", "n", "0", "a.txt", "b.txt", "--", "x"], {}, "anchor")
    assert "Quote the schedule" in unquoted.hint


@pytest.mark.parametrize(
    ("arguments", "code", "message"),
    [
        (["0 25 * * *", "--", "true"], 2, b"the hour field '25' is invalid"),
        (["0 0 30 2 *", "--", "true"], 2, b"never fires"),
        (["@daily", "--timezone", "Mars/Base", "--", "true"], 2, b"unknown time zone 'Mars/Base'"),
        (["@daily", "--", "/no/such"], 1, b"/no/such: command not found"),
    ],
)
def test_a_mistake_is_reported_at_the_start(node, arguments, code, message):
    result = run("cron", f"--endpoints=127.0.0.1:{node.http_port}", "n", *arguments)
    assert (result.returncode, result.stderr.count(b"\n")) == (code, 1)
    assert message in result.stderr


def test_the_schedule_continues_after_a_failed_run_and_an_outage(node):
    script = "echo got $ANCHOR_TICK_TIME $ANCHOR_TICK_PREVIOUS; exit 3"
    with cron(node, "failing", "@every 100ms", "--timeout=1s", script=script) as process:
        _, first = read_until(process, "got ").split()
        assert read_until(process, "exited with 3").endswith(f"the run for {first} exited with 3")
        _, second, previous = read_until(process, "got ").split()
        assert datetime.fromisoformat(second) > datetime.fromisoformat(first)
        assert first.endswith("+00:00")
        assert previous == first
        node.kill()
        read_until(process, "; retrying")
        node.start()
        read_until(process, "available again")
        read_until(process, "got ")


def test_a_missed_run_starts_within_grace_and_the_next_one_is_logged(node):
    with Client(f"127.0.0.1:{node.http_port}") as client:
        client.put("daily.ticks", Record(0, "earlier", "", ((0, 0),)).encode())
    arguments = ("daily", "30 9 * * *", "--timezone=Asia/Kathmandu", "--grace=25h")
    with cron(node, *arguments, script="echo got $ANCHOR_TICK_TIME") as process:
        assert read_until(process, "got ").endswith("T09:30:00+05:45")
        assert read_until(process, "the next run is at").endswith("T09:30:00+05:45")
        process.terminate()
        assert process.wait() == -signal.SIGTERM


def test_orphans_do_not_remain_as_zombies_when_cron_is_the_init_process(node):
    adopt_orphans = partial(ctypes.CDLL(None).prctl, PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    script = "sleep 600 & echo pid $!; [ $ANCHOR_TICK_PREVIOUS ] && kill $!"
    with cron(node, "init", "@every 50ms", script=script, preexec_fn=adopt_orphans) as process:
        pid = int(read_until(process, "pid ").split()[1])
        read_until(process, "exited")
        os.kill(pid, signal.SIGKILL)
        eventually("the orphan is reaped", lambda: not Path(f"/proc/{pid}").exists())


def test_a_hanging_run_is_reported_and_ended_at_its_time_limit(node):
    script = "sleep 600 & echo child $!; wait"
    with cron(node, "hangs", "@every 200ms", "--time-limit=1500ms", script=script) as process:
        child = int(read_until(process, "child ").split()[-1])
        assert "warning" in read_until(process, "is still running past the next time")
        read_until(process, "exceeds --time-limit; sending SIGTERM")
        read_until(process, "was killed by SIGTERM")
        assert not is_running(child)
        read_until(process, "child ")
        assert job_of(node, "hangs")["last"]["error"] == "exceeded --time-limit"


def test_a_run_that_ignores_sigterm_is_killed(node):
    script = "trap '' TERM; sleep 600"
    with cron(node, "stubborn", "@every 200ms", "--time-limit=1s", script=script) as process:
        read_until(process, "was killed by SIGKILL")


def job_of(node, name):
    result = run("jobs", name, "--json", f"--endpoints=127.0.0.1:{node.http_port}")
    (job,) = json.loads(result.stdout)["jobs"]
    return job


def make_due(node, name):
    """Let a daily job run once, as soon as it starts. Return the arguments of its ``cron``."""
    with Client(f"127.0.0.1:{node.http_port}") as client:
        client.put(f"{name}.ticks", Record(0, "earlier", "", ((0, 0),)).encode())
    far = datetime.now(UTC) + timedelta(hours=12)
    return name, f"0 {far.hour} * * *", "--grace=25h"


def test_a_signal_for_the_run_fails_the_job_and_leaves_cron_running(node):
    endpoint = f"--endpoints=127.0.0.1:{node.http_port}"
    with cron(node, *make_due(node, "jobs/hung"), script="echo pid $PPID; sleep 600") as process:
        reaper = int(read_until(process, "pid ").split()[1])
        assert job_of(node, "jobs/hung")["state"] == "running"
        os.kill(reaper, signal.SIGTERM)
        read_until(process, "the next run is at")
        eventually("it has failed", lambda: job_of(node, "jobs/hung")["state"] == "failed")
    listing = run("jobs", "jobs/", endpoint).stdout.decode()
    assert " 143 " in listing
    assert "was killed by SIGTERM at" in listing
    finding = b"the job 'jobs/hung' has failed"  # A slow search ends after the node's response.
    eventually("doctor reports it", lambda: finding in run("doctor", endpoint).stdout)


def test_a_stop_of_cron_is_no_failure(node):
    with cron(node, *make_due(node, "stopped"), script="echo started; sleep 600") as process:
        read_until(process, "started")
        process.terminate()
        assert process.wait() == -signal.SIGTERM
    job = job_of(node, "stopped")
    assert (job["last"], job["problem"]) == (None, None)
    listing = run("jobs", "stopped", f"--endpoints=127.0.0.1:{node.http_port}").stdout.decode()
    assert all(text in listing for text in (" unknown ", "was interrupted at", "* * * in UTC"))


def test_the_last_success_stays_behind_a_failed_run(node):
    script = "echo got $ANCHOR_TICK_TIME $ANCHOR_TICK_LAST_SUCCESS; [ -z $ANCHOR_TICK_PREVIOUS ]"
    with cron(node, "covering", "@every 100ms", script=script) as process:
        (first,), second, third = (read_until(process, "got ").split()[1:] for _ in range(3))
    assert second[1] == third[1] == first


def test_a_stop_records_an_outcome_that_an_outage_has_delayed(monkeypatch):
    """A process would race with its next retry, so the signal and the requests are simulated."""
    protocol, client = mock.create_autospec(TickProtocol, instance=True), mock.MagicMock()
    client.attach_mock(protocol, "protocol")
    client.ticks.return_value.__next__.side_effect = [mock.sentinel.tick, Stopped]
    monkeypatch.setattr(internal, "tick_protocol", lambda _: protocol)
    monkeypatch.setattr(
        cron_command, "_run_command", lambda *_: protocol.finish(3, "exited with 3")
    )
    for name in ("Supervisor", "exit_by_signal", "logging"):
        monkeypatch.setattr(cron_command, name, mock.MagicMock())
    cron_command.run(client, parse_command_line(["cron", "n", "@daily", "--", "sh"], {}, "anchor"))
    finish = mock.call.protocol.finish(3, "exited with 3")
    assert client.method_calls[1:] == [finish, mock.call.protocol.leave(), mock.call.close()]


def test_a_run_that_a_lock_skips_is_no_failure_but_the_same_code_of_its_command_is(node):
    address = f"127.0.0.1:{node.http_port}"
    lock = [*COMMAND, "lock", "l", f"--endpoints={address}", "--wait=0", "--", "sh", "-c", "exit 6"]
    with Client(address) as client, contextlib.ExitStack() as stack:
        with client.lock("l", ttl=600):
            process = stack.enter_context(
                cron(node, "locked", "@every 1s", script=shlex.join(lock))
            )
            read_until(process, "was skipped, because its lock is held")
            read_until(process, " starts")
            assert job_of(node, "locked")["last"] is None
        read_until(process, "exited with 6")
        eventually("it has failed", lambda: job_of(node, "locked")["state"] == "failed")
