"""Running as PID 1: orphans are reaped, signals are forwarded and exit codes are preserved.

The whole program is tested in a PID namespace where the system allows one. The init logic is tested
everywhere, in a process that adopts orphans with PR_SET_CHILD_SUBREAPER.
"""

from __future__ import annotations

import fcntl
import os
import pty
import signal
import subprocess
import sys
import termios
from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.support.cli.namespaces import NAMESPACE, require_namespaces
from tests.support.cli.processes import COMMAND, environment
from tests.support.cli.pty_terminal import Terminal
from tests.support.cluster.processes import children_of
from tests.support.ports import consecutive_ports
from tests.support.waiting import eventually

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(sys.platform != "linux", reason="PID namespaces require Linux"),
]

# The program becomes PID 1 with an inherited child and an orphan.
CONTAINER = (*NAMESPACE, "sh", "-c", '(sleep 0.2 &); sleep 0.3 & exec "$@"', "sh", *COMMAND)


def flags(directory: Path) -> Sequence[str]:
    """Return the port and directory flags for a node, or for a cluster of up to three."""
    port = consecutive_ports(6)
    return f"--port={port}", f"--http-port={port + 3}", f"--dir={directory}"


@pytest.mark.parametrize(
    ("arguments", "ready"),
    [(("--id=a",), "became leader"), (("--cluster=2",), "2 nodes are ready")],
)
def test_pid_1_reaps_orphans_and_stops_cleanly_on_sigterm(
    tmp_path: Path, arguments: Sequence[str], ready: str
) -> None:
    require_namespaces()
    log = tmp_path / "log"
    with log.open("wb") as output:
        namespace = subprocess.Popen(
            [*CONTAINER, *arguments, *flags(tmp_path / "data")],
            stdout=output,
            stderr=output,
            env=environment(),
        )
    try:
        eventually(ready, lambda: namespace.poll() is not None or ready in log.read_text())
        (first,) = children_of(namespace.pid)
        eventually("only the program is left", lambda: len(children_of(first)) == 1)
        os.kill(first, signal.SIGTERM)
        assert namespace.wait(20) == 0, log.read_text()
    finally:
        namespace.kill()
        namespace.wait()


def test_dashboard_works_as_pid_1(tmp_path: Path) -> None:
    require_namespaces()
    arguments = ("--id=n1", *flags(tmp_path / "n1"), "--tui")
    with Terminal(*arguments, command=CONTAINER) as terminal:
        terminal.shows("n1 leads")
        (first,) = children_of(terminal.process.pid)
        eventually("only the program is left", lambda: len(children_of(first)) == 1)
        terminal.type("q")
        terminal.shows("Stop n1?")
        terminal.submit("stop", "> ")
        assert terminal.end() == 0


# A stand-in for the program that executes each line of its standard input.
PROGRAM = """
import ctypes, signal, subprocess, sys
from anchor.agent.runner.signals import fork_init
ctypes.CDLL(None).prctl(36, 1)  # PR_SET_CHILD_SUBREAPER: adopt orphans as PID 1 does
fork_init()
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT, signal.SIGUSR1})
print("ready", flush=True)
for line in sys.stdin:
    exec(line)
"""


def start_init(terminal: int | None = None) -> subprocess.Popen[str]:
    """Start the init process with PROGRAM as its child."""

    def take_terminal() -> None:
        if terminal is not None:
            fcntl.ioctl(terminal, termios.TIOCSCTTY, 0)

    process = subprocess.Popen(
        [sys.executable, "-c", PROGRAM],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        env=environment(),
        start_new_session=True,
        preexec_fn=take_terminal,  # noqa: PLW1509 - no thread has been started here
    )
    assert process.stdout is not None
    assert process.stdout.readline() == "ready\n"
    return process


def execute(process: subprocess.Popen[str], line: str) -> str:
    """Execute a line in the program and return the line that it prints."""
    assert process.stdin is not None
    assert process.stdout is not None
    print(line, file=process.stdin, flush=True)
    return process.stdout.readline().strip()


def test_program_gets_its_children_exit_codes_and_orphans_are_reaped() -> None:
    with start_init() as process:
        run = "subprocess.run('sleep 0.1 & echo $!; exit 3', shell=True, stdout=-1)"
        result = execute(
            process, f"done = {run}; print(done.returncode, int(done.stdout), flush=True)"
        )
        code, orphan = result.split()
        assert code == "3"
        eventually("the orphan is reaped", lambda: not Path(f"/proc/{orphan}").exists())
        assert process.poll() is None
        process.terminate()
        # Leaving the block closes standard input, which would end the program too.
        assert process.wait(60) == 128 + signal.SIGTERM


@pytest.mark.parametrize(
    ("end", "code"), [("sys.exit(7)", 7), ("import os; os.kill(os.getpid(), 9)", 137)]
)
def test_pid_1_exits_with_the_program_status(end: str, code: int) -> None:
    """A signal becomes 128 plus its number, as in shells."""
    with start_init() as process:
        execute(process, end)
    assert process.returncode == code


def test_signal_arrives_once_from_a_terminal_or_from_kill() -> None:
    """A terminal sends Ctrl-C to both processes; ``docker kill`` signals only PID 1."""
    wait_for_signal = "print(signal.sigwait({signal.SIGINT, signal.SIGUSR1}).name, flush=True)"
    ours, theirs = pty.openpty()
    with start_init(theirs) as process:
        process.send_signal(signal.SIGSTOP)  # so that the program gets it before PID 1 does
        os.write(ours, b"\x03")
        assert execute(process, wait_for_signal) == "SIGINT"
        process.send_signal(signal.SIGCONT)
        # Lower signal numbers are delivered first, so a forwarded SIGINT would precede this.
        process.send_signal(signal.SIGUSR1)
        assert execute(process, wait_for_signal) == "SIGUSR1"
        process.send_signal(signal.SIGINT)
        assert execute(process, wait_for_signal) == "SIGINT"
    os.close(ours)
    os.close(theirs)
