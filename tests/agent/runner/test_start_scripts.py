"""What a restart or a stop of ``exec`` does to the server behind each kind of start script.

``STORIES`` pins the outcomes, also the bad ones. A change of the stop logic that alters a row
changes what users' scripts do, and the release notes must name it.
"""

from __future__ import annotations

import contextlib
import os
import re
import shlex
import sys
from typing import NamedTuple

import pytest

from anchor.agent.delivery.rollout.fleet import read_attempts
from anchor.conventions.rollouts import WILLS
from tests.support.agent.fleets import DRAINING, Fleet
from tests.support.cli.processes import environment
from tests.support.cluster import forking
from tests.support.cluster.processes import command, running_cluster
from tests.support.programs import debian
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

# Like Celery, it has a worker that only the server may stop, and a second signal aborts its drain.
SERVER = """
import os, signal, sys
STOP = {signal.SIGTERM, signal.SIGQUIT}
signal.pthread_sigmask(signal.SIG_BLOCK, STOP)
done, working = os.pipe()
if os.fork() == 0:
    os.close(working)
    os.read(done, 1)
    os._exit(signal.SIGTERM in signal.sigpending())
print("started", os.environ["V"], flush=True)
signal.sigwait(STOP)
is_aborted = signal.sigtimedwait(STOP, float(sys.argv[1]))
os.close(working)
is_cut = os.wait()[1]
print("[aborted]" if is_aborted else "[worker cut]" if is_cut else "[drained]", flush=True)
"""
# It ends a second after the file "stop" appears, so that it is certain to run at the restart.
JOB = """
import os, signal
TERM = {signal.SIGTERM}
signal.pthread_sigmask(signal.SIG_BLOCK, TERM)
print("started", os.environ["V"], flush=True)
while not (is_cut := signal.sigtimedwait(TERM, 0.2)) and not os.path.exists("stop"):
    pass
print("[job cut]" if is_cut or signal.sigtimedwait(TERM, 1) else "[job done]", flush=True)
"""

DRAINED = "drained"  # The server got one stop signal, and its worker none.
WORKER_CUT = "worker cut"  # The worker got a SIGTERM too.
ABORTED = "aborted"  # The server got a second one.
KILLED = "killed"  # The server got none, and ``exec`` logged the SIGKILL after ``--grace``.
JOB_DONE, JOB_CUT = "job done", "job cut"


class Story(NamedTuple):
    """A start script, in which ``"$@"`` is the server, and what happens to that server."""

    name: str
    outcome: str
    shell: str
    script: str
    is_shutdown: bool = False  # ``exec`` gets SIGTERM, instead of a changed key
    lacks_ptrace: bool = False  # ``exec`` is root without CAP_SYS_PTRACE, as in Docker


CLEANUP = "trap 'rm -f app.pid' EXIT INT TERM;"
FORWARD = "trap 'kill $server; wait $server' TERM;"
FORWARD_LATER = "trap 'sleep 1; kill $server; wait' TERM;"
BACKGROUND = '"$@" & server=$!; wait'
WITH_INPUT = '"$@" <&0 & server=$!; wait'
PIPELINE = '"$@" | cat & server=$(jobs -p); wait'
# Another group hides a process's input and system call as another user does, but can run Python.
AS_OTHER = "/usr/bin/setpriv --regid=65534 --clear-groups"  # not the applet of BusyBox
WITHOUT_PTRACE = "setpriv", "--bounding-set=-sys_ptrace", "--inh-caps=-sys_ptrace"


def inner(shell, script):
    return f'{shell} -c {shlex.quote(script)} {shell} "$@"'


STORIES = [
    # Without a trap for SIGTERM
    Story("exec", DRAINED, "sh", 'exec "$@"'),
    Story("exec, shutdown", DRAINED, "sh", 'exec "$@"', is_shutdown=True),
    Story("no trap", WORKER_CUT, "sh", '"$@"; exit'),
    Story("no trap, shutdown", WORKER_CUT, "sh", '"$@"; exit', is_shutdown=True),
    Story("exit trap", WORKER_CUT, "bash", """trap 'rm -f app.pid' EXIT; "$@" """),
    Story("exit trap stops a sidecar", WORKER_CUT, "bash",
          """sleep 600 & trap 'kill $!; wait' EXIT; "$@" """),
    Story("slow exit trap", WORKER_CUT, "bash", """trap 'sleep 2' EXIT; "$@" """),

    # A trap that only cleans up
    Story("cleanup", DRAINED, "bash", f'{CLEANUP} "$@"'),
    Story("cleanup in sh", DRAINED, "sh", f'{CLEANUP} "$@"'),
    Story("cleanup and sidecar", DRAINED, "bash", f'{CLEANUP} sleep 600 & "$@"'),
    Story("cleanup and piped sidecar", DRAINED, "bash",
          f'{CLEANUP} sleep 600 | cat & "$@"'),
    Story("cleanup and input", DRAINED, "bash", f'{CLEANUP} echo | "$@"'),
    Story("cleanup and log", DRAINED, "sh", f'{CLEANUP} "$@" | cat'),
    Story("cleanup, nested", DRAINED, "bash",
          CLEANUP + inner("sh", f'{CLEANUP} "$@"')),
    Story("cleanup and wait", WORKER_CUT, "bash", f'{CLEANUP} "$@" & wait'),
    Story("cleanup, server of another user", DRAINED, "bash",
          f'{CLEANUP} {AS_OTHER} "$@"', lacks_ptrace=True),
    Story("cleanup, script of another user", DRAINED, "sh",
          f"exec {AS_OTHER} " + inner("sh", f'{CLEANUP} "$@"'), lacks_ptrace=True),
    Story("SIGTERM ignored", DRAINED, "sh", """trap '' TERM; "$@" """),

    # A trap that stops the server
    Story("forward", DRAINED, "bash", f"{FORWARD} {BACKGROUND}"),
    Story("forward in sh", DRAINED, "sh", f"{FORWARD} {BACKGROUND}"),
    Story("forward, shutdown", DRAINED, "sh", f"{FORWARD} {BACKGROUND}",
          is_shutdown=True),
    Story("forward and log", DRAINED, "bash",
          f"exec > >(cat); {FORWARD} {BACKGROUND}"),
    Story("forward with input", DRAINED, "bash", f"{FORWARD} {WITH_INPUT}"),
    Story("forward with job control", DRAINED, "bash",
          f"set -m; {FORWARD} {BACKGROUND}"),
    Story("forward to a pipeline", DRAINED, "bash", f"{FORWARD} {PIPELINE}"),
    Story("forward after a sleep", DRAINED, "sh",
          f'{FORWARD} "$@" & server=$!; sleep 600'),
    Story("forward later", DRAINED, "bash", f"{FORWARD_LATER} {BACKGROUND}"),
    Story("forward later to a pipeline", DRAINED, "bash",
          f"{FORWARD_LATER} {PIPELINE}"),
    Story("forward later with input", DRAINED, "sh",
          f'exec 3<&0; {FORWARD_LATER} "$@" <&3 & server=$!; wait'),
    Story("forward later to another user", DRAINED, "sh",
          f"{FORWARD_LATER} {AS_OTHER} {BACKGROUND}", lacks_ptrace=True),
    Story("forward by a file", DRAINED, "bash",
          "trap 'kill $(cat app.pid); wait' TERM; "
          """{ "$@" & echo $! > app.pid; wait; } | cat & wait"""),
    Story("forward SIGQUIT with input, script of another user", DRAINED, "sh",
          f"exec {AS_OTHER} " + inner("bash", f"trap 'kill -QUIT $!; wait' TERM; {WITH_INPUT}"),
          lacks_ptrace=True),
    Story("loop of background jobs", JOB_DONE, "sh",
          """rm -f stop; trap 'touch stop; wait' TERM; until [ -e stop ]; do "$@" & wait; done"""),

    # Known limits
    Story("loop of jobs", JOB_CUT, "bash",
          """trap 'stop=1' TERM; while [ -z "$stop" ]; do "$@"; done"""),
    Story("cleanup, shutdown", KILLED, "bash", f'{CLEANUP} "$@"', is_shutdown=True),
    Story("cleanup and null input", KILLED, "bash", f'{CLEANUP} "$@" < /dev/null'),
    Story("trap waits without forwarding", KILLED, "bash",
          f"trap wait TERM; {BACKGROUND}"),
    Story("trap waits for a pipeline without forwarding", KILLED, "bash",
          f"trap wait TERM; {PIPELINE}"),
    Story("forward to a pipeline after a sleep", ABORTED, "bash",
          f'{FORWARD} "$@" | cat & server=$(jobs -p); sleep 600'),
    Story("forward later with input, script of another user", ABORTED, "sh",
          f"exec {AS_OTHER} " + inner("bash", f"{FORWARD_LATER} {WITH_INPUT}"), lacks_ptrace=True),
]  # fmt: skip


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), 1) as running:
        yield running


@pytest.fixture
def fleet(cluster, tmp_path):
    with contextlib.ExitStack() as stack:
        yield Fleet(cluster, tmp_path, stack)


class Host:
    """An ``exec --restart`` that runs the script of a story."""

    def __init__(self, fleet, story, shell):
        directory = fleet.directory / story.name
        directory.mkdir()
        self.story, self._output = story, directory / "output"
        # Only a timeout that the outcome needs is short, so a busy machine does not change a row.
        # The usual drain still outlasts the delay of any second SIGTERM.
        grace = "3s" if story.outcome == KILLED else "20s"
        drain_seconds = "15" if story.outcome == ABORTED else "1.2"
        program = JOB if story.outcome in {JOB_DONE, JOB_CUT} else SERVER
        words = [
            *(WITHOUT_PTRACE if story.lacks_ptrace else ()), *command(), "exec",
            fleet.prefix, "--restart", f"--grace={grace}", f"--endpoints={fleet.endpoints[0]}",
            "--", shell, "-c", f"cd {shlex.quote(str(directory))}; {story.script}", shell,
            sys.executable, "-ISc", program, drain_seconds,
        ]  # fmt: skip
        with (
            open(os.devnull, "rb") as null,  # noqa: PTH123 - read-only, as under systemd
            self._output.open("ab") as output,
        ):
            self.process = forking.Popen(
                words, env=environment(), stdin=null, stdout=output, stderr=output
            )

    def await_start(self, value):
        def has_started():
            output = self._output.read_text()
            assert self.process.poll() is None, f"{self.story.name}: {output}"
            return f"started {value}\n" in output

        eventually(f"the server of {self.story.name!r} starts with {value}", has_started)

    def await_outcome(self):
        if self.story.is_shutdown:
            self.process.wait(60)
        else:
            self.await_start("two")
        output = self._output.read_text().partition("started two\n")[0]
        events = re.findall(r"\[([a-z ]+)\]$", output, re.MULTILINE)
        return ", ".join([*events, KILLED] if "sent SIGKILL" in output else events)


def outcomes_of(fleet, stories, shell):
    """Run the stories side by side, because they spend nearly all their time waiting."""
    with contextlib.ExitStack() as stack:
        hosts = []
        for story in stories:
            hosts.append(host := Host(fleet, story, shell or story.shell))
            stack.callback(host.process.wait)
            stack.callback(host.process.kill)
            host.await_start("one")
        stopped = [host for host in hosts if host.story.is_shutdown]
        for host in stopped:
            host.process.terminate()
        # Before the change, which could otherwise overtake the signal.
        outcomes = {host.story.name: host.await_outcome() for host in stopped}
        fleet.put("two")
        return outcomes | {host.story.name: host.await_outcome() for host in hosts}


@pytest.mark.parametrize("has_busybox", [False, pytest.param(True, marks=pytest.mark.extended)])
def test_each_start_script_has_its_known_outcome(fleet, has_busybox):
    stories = STORIES
    if os.geteuid() != 0:
        stories = [each for each in stories if not each.lacks_ptrace]
    shell = None
    if has_busybox:
        stories = [each for each in stories if each.shell == "sh"]
        shell = fleet.directory / "sh"
        shell.symlink_to(debian.require_packages("bookworm", "busybox-static") / "bin/busybox")
    outcomes = outcomes_of(fleet, stories, shell)
    changed = [
        f"{each.name}: {each.outcome} -> {outcomes[each.name]}"
        for each in stories
        if outcomes[each.name] != each.outcome
    ]
    assert not changed, "\n".join(changed)


def test_a_kill_while_the_server_drains_does_not_pause_the_rollout(fleet):
    options = "--min-uptime=200ms", "--grace=10m"
    fleet.start("first", options=options, server=DRAINING)
    fleet.expect("current")
    fleet.put("two")
    assert fleet.wait() == 0
    (fleet.directory / "drain").touch()
    fleet.hosts["first"].terminate()
    eventually("it drains", lambda: fleet.reached("draining"))
    eventually("no will", lambda: not fleet.client.keys(fleet.root + WILLS).entries)
    fleet.hosts["first"].kill()
    assert read_attempts(fleet.client, fleet.root) == []
