"""``lock``, ``elect``, ``cron`` and ``watch`` stop all descendants of their command.

Every process of a run inherits the write end of a FIFO. The end of that stream therefore proves
that all of them are gone, even those whose IDs nobody knows.
"""

from __future__ import annotations

import contextlib
import os
import pty
import select
import shlex
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from anchor.client import Client
from tests.support.cli.namespaces import NAMESPACE, require_namespaces
from tests.support.cli.processes import COMMAND, environment, run
from tests.support.cluster import forking
from tests.support.cluster.processes import children_of, is_running, running_cluster
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

# Each process prints a dot on descriptor 9 once it has escaped.
ESCAPES = (
    "timeout 60 sh -c 'printf . >&9; exec sleep 60' &",
    "setsid sh -c 'printf . >&9; exec sleep 60' &",
    "(setsid sh -c 'printf . >&9; exec sleep 60' &);",
    "setsid sh -c 'printf . >&9; kill -STOP $$' &",
)
STUBBORN = "setsid sh -c 'trap \"\" TERM INT HUP; printf . >&9; exec sleep 60' &"
HOPPER_SOURCE = """
import os, signal, time
signal.signal(signal.SIGTERM, signal.SIG_IGN)
os.write(9, b".")
end = time.monotonic() + 60
while time.monotonic() < end and not os.fork():
    os.setsid()
    time.sleep(0.001)
os._exit(0)
"""
HOPPER = f"{sys.executable} -ISc {shlex.quote(HOPPER_SOURCE)} &"  # always has a new ID and session
SUBCOMMANDS = {"lock": (), "elect": (), "cron": ("@every 100ms",), "watch": ()}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), 1) as running:
        yield running.nodes[0]


class Job:
    """Starts a subcommand whose command holds the FIFO."""

    def __init__(self, directory, endpoint, stack):
        self.name, self.endpoint, self._stack = directory.name, endpoint, stack
        self.fifo = directory / "fifo"
        os.mkfifo(self.fifo)
        self._reader = os.open(self.fifo, os.O_RDONLY | os.O_NONBLOCK)
        stack.callback(os.close, self._reader)

    def words(self, subcommand, *options, script):
        operands = subcommand, self.name, *SUBCOMMANDS[subcommand], f"--endpoints={self.endpoint}"
        return [*COMMAND, *operands, *options, "--", "sh", "-c", f"exec 9>{self.fifo}; {script}"]

    def spawn(self, words, **keywords):
        process = self._stack.enter_context(forking.Popen(words, env=environment(), **keywords))
        self._stack.callback(process.kill)
        return process

    def start(self, subcommand, *options, escapes=ESCAPES, then="exec sleep 60", prefix=()):
        script = f"{' '.join(escapes)} {then}"
        process = self.spawn([*prefix, *self.words(subcommand, *options, script=script)])
        self.expect(b"." * len(escapes))
        return process

    def expect(self, expected):
        for byte in expected:
            assert select.select([self._reader], [], [], 30)[0]
            assert os.read(self._reader, 1) == bytes([byte])

    def is_gone(self):
        try:
            return not os.read(self._reader, 1)
        except BlockingIOError:
            return False


@pytest.fixture
def job(node, tmp_path):
    with contextlib.ExitStack() as stack:
        yield Job(tmp_path, f"127.0.0.1:{node.http_port}", stack)


@pytest.mark.parametrize(
    ("subcommand", "number"),
    [
        ("lock", signal.SIGTERM),
        ("elect", signal.SIGHUP),
        ("cron", signal.SIGINT),
        ("watch", signal.SIGTERM),
    ],
)
def test_a_signal_stops_all_descendants_before_anchor_exits(job, subcommand, number):
    process = job.start(subcommand)
    process.send_signal(number)
    assert process.wait(30) in {-number, 128 + number}
    assert job.is_gone()


@pytest.mark.parametrize("subcommand", SUBCOMMANDS)
def test_killing_anchor_kills_all_descendants(job, subcommand):
    job.start(subcommand, escapes=(*ESCAPES, STUBBORN, HOPPER)).kill()
    eventually("they are gone", job.is_gone)


def test_killing_the_reaper_kills_all_descendants(job):
    process = job.start("lock", escapes=(*ESCAPES, STUBBORN))
    os.kill(*children_of(process.pid), signal.SIGKILL)
    assert process.wait(30) == 128 + signal.SIGKILL
    assert job.is_gone()


def test_children_that_anchor_inherited_are_not_the_commands(job, tmp_path):
    pid = tmp_path / "pid"
    prefix = "sh", "-c", f'sleep 60 & echo $! > {pid}; exec "$@"', "sh"
    process = job.start("lock", escapes=["printf . >&9;"], then="kill -9 $PPID", prefix=prefix)
    process.wait(30)
    assert is_running(int(pid.read_text()))
    os.kill(int(pid.read_text()), signal.SIGKILL)


@pytest.mark.parametrize("cause", ["the command exits", "lock is paused"])
def test_the_next_holder_never_meets_a_descendant(job, cause):
    escapes = (*ESCAPES, STUBBORN, HOPPER)
    process = job.start("lock", "--ttl=3s", escapes=escapes, then="sleep 60 & wait $!")
    if cause == "lock is paused":
        process.send_signal(signal.SIGSTOP)
    else:
        (reaper,) = children_of(process.pid)
        os.kill(children_of(reaper)[0], signal.SIGKILL)
    with Client(job.endpoint) as client, client.lock(job.name, wait=30):
        assert job.is_gone()
    process.send_signal(signal.SIGCONT)
    assert process.wait(30) == 128 + signal.SIGKILL


def test_a_lost_lock_stops_all_descendants(job):
    process = job.start("lock", "--ttl=2s", escapes=(*ESCAPES, STUBBORN, HOPPER))
    with Client(job.endpoint) as client:
        client.delete_prefix(f"{job.name}/")
    assert process.wait(30) == 128 + signal.SIGTERM
    assert job.is_gone()


def test_a_stopped_descendant_in_another_session_may_clean_up(job):
    cleanup = 'trap "sleep 0.2 && printf c >&9; exit" TERM'
    process = job.start(
        "lock", escapes=[f"setsid sh -c '{cleanup}; printf . >&9; kill -STOP $$' &"]
    )
    (command,) = children_of(*children_of(process.pid))
    status = Path(f"/proc/{children_of(command)[0]}/status")
    eventually("it is stopped", lambda: "\nState:\tT" in status.read_text())
    process.terminate()
    job.expect(b"c")


def test_the_time_limit_stops_all_descendants(job, tmp_path):
    once = f"mkdir {tmp_path}/ran 2>&- || exit;"
    script = f"{once} exec 9>{job.fifo}; {' '.join(ESCAPES)} exec sleep 60"
    job.spawn([*job.words("cron", "--time-limit=2s", script="")[:-1], script])
    job.expect(b"." * len(ESCAPES))
    eventually("they are gone", job.is_gone)


@pytest.mark.parametrize(("subcommand", "number"), [("cron", 15), ("watch", 9)])
def test_the_daemon_of_an_earlier_run_survives_when_a_later_run_is_stopped(
    job, tmp_path, subcommand, number
):
    pids = tmp_path / "pids"
    daemons = f"sleep 60 & first=$!; setsid sleep 60 & echo $first $! > {pids}"
    later_run = f"exec 9>{job.fifo}; {' '.join(ESCAPES)} exec sleep 60"
    script = f"if [ -e {pids} ]; then {later_run}; fi; {daemons}"
    process = job.spawn([*job.words(subcommand, script="")[:-1], script])
    eventually("the first run has started them", pids.exists)
    with Client(job.endpoint) as client:
        client.put(job.name, "changed")
    job.expect(b"." * len(ESCAPES))
    process.send_signal(number)
    process.wait(30)
    eventually("the later run is gone", job.is_gone)
    for pid in map(int, pids.read_text().split()):
        assert is_running(pid)
        os.kill(pid, signal.SIGKILL)


def test_nested_locks_are_released_after_their_descendants_are_gone(job):
    inner = job.words("lock", script=f"{' '.join(ESCAPES)} exec sleep 60")
    process = job.spawn([*COMMAND, "lock", "outer", f"--endpoints={job.endpoint}", "--", *inner])
    job.expect(b"." * len(ESCAPES))
    process.terminate()
    assert process.wait(30) == 128 + signal.SIGTERM
    assert job.is_gone()
    with Client(job.endpoint) as client:
        assert client.keys("outer/").entries == client.keys(f"{job.name}/").entries == ()


@pytest.mark.parametrize("has_own_proc", [True, False])
def test_descendants_are_stopped_when_anchor_is_pid_1(job, has_own_proc):
    require_namespaces()
    prefix = [word for word in NAMESPACE if has_own_proc or word != "--mount-proc"]
    # The end of PID 1 would kill it too, but without running its trap.
    escape = "setsid sh -c 'sleep 60 & trap \"printf c >&9\" TERM; printf . >&9; wait' &"
    process = job.start("lock", escapes=[escape], prefix=prefix)
    os.kill(*children_of(process.pid), signal.SIGTERM)
    job.expect(b"c")
    assert process.wait(30) == 128 + signal.SIGTERM


def test_ctrl_c_ends_a_command_that_was_stopped_for_reading_the_terminal(job, tmp_path):
    os.mkfifo(go := tmp_path / "go")
    terminal, other_end = pty.openpty()
    with os.fdopen(terminal, "wb", buffering=0) as keyboard, os.fdopen(other_end) as stdin:
        words = job.words("lock", script=f"{ESCAPES[0]} read go < {go}; read line < /dev/tty")
        process = job.spawn(["setsid", "--ctty", *words], stdin=stdin)
        job.expect(b".")
        go.write_text("\n")
        status = Path(f"/proc/{children_of(*children_of(process.pid))[0]}/status")
        eventually("it is stopped", lambda: "\nState:\tT" in status.read_text())
        keyboard.write(b"\x03")
        assert process.wait(30) == 128 + signal.SIGINT
    assert job.is_gone()


def test_the_reaper_does_not_change_what_the_command_inherits(job):
    script = "grep SigIgn /proc/$$/status; ls /proc/$$/fd; echo $PYTHONPATH"
    direct = subprocess.check_output(["sh", "-c", script], env=environment())
    result = run("lock", "same", f"--endpoints={job.endpoint}", "--", "sh", "-c", script, stdin=b"")
    assert result.stdout == direct
