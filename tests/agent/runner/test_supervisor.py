"""One policy for signals, time limits, descriptors and exits, in every subcommand that has one."""

from __future__ import annotations

import contextlib
import os
import signal
import socket
import subprocess
import sys
from typing import NamedTuple

import pytest

from anchor.client import Client
from tests.support.cli.namespaces import NAMESPACE, require_namespaces
from tests.support.cli.processes import COMMAND, environment, read_until
from tests.support.cluster.processes import children_of, is_running, running_cluster
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


class Row(NamedTuple):
    """The command line of a subcommand, and where its role differs."""

    line: str
    stopped_code: int  # after SIGTERM, at which the command exits with 7
    is_wrapper: bool = False
    survives: tuple[int, ...] = ()


RELOADS = signal.SIGHUP, signal.SIGQUIT
TABLE = {
    "lock": Row("lock {}", 7, is_wrapper=True),
    "elect": Row("elect {}", 7, is_wrapper=True),
    "exec": Row("exec {}/ --allow-empty --restart", 7, is_wrapper=True, survives=RELOADS),
    "register": Row("register web 127.0.0.1:80 --drain=0", 7, is_wrapper=True, survives=RELOADS),
    "cron": Row("cron {} @every\t100ms", -signal.SIGTERM),
    "watch": Row("watch {}", -signal.SIGTERM),
    "sync": Row("sync {}/ --allow-empty --to=a.env", -signal.SIGTERM),
}

# It prints whether it got the socket, and then each signal. Any signal would end its worker.
SERVER = sys.executable, "-ISc", """
import os, signal, subprocess, sys
has_socket = os.path.exists("/dev/fd/3")
is_addressed = [os.environ[name] == str(os.getpid()) for name in ("LISTEN_PID", "WATCHDOG_PID")]
worker = subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
numbers = signal.valid_signals() - {signal.SIGCHLD, signal.SIGCONT}
signal.pthread_sigmask(signal.SIG_BLOCK, numbers)
print(has_socket, *is_addressed, flush=True)
while (number := signal.sigwait(numbers)) != signal.SIGTERM:
    worker.stdin.write(b".")
    assert worker.stdout.read(1) == b"."
    print(int(number), flush=True)
sys.exit(7)
"""  # fmt: skip
ACTIVATE = "sh", "-c", 'LISTEN_FDS=1 LISTEN_PID=$$ WATCHDOG_PID=$$ exec "$@" 3<&0 </dev/null', "sh"


@pytest.fixture(scope="module")
def endpoint(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), 1) as running:
        yield f"127.0.0.1:{running.nodes[0].http_port}"


@pytest.fixture
def start(endpoint, tmp_path):
    """Return a function that starts a subcommand as systemd's socket activation does."""

    def start(name, command, *options, wrapper=()):
        words = [word.expandtabs(1) for word in TABLE[name].line.format(tmp_path.name).split(" ")]
        prefix = "env", "--default-signal=INT,QUIT,HUP", *wrapper, *ACTIVATE
        process = subprocess.Popen(
            [*prefix, *COMMAND, *words, *options, "--", *command],
            stdin=listener, stdout=subprocess.PIPE, stderr=subprocess.PIPE, cwd=tmp_path,
            env=environment(ANCHOR_ENDPOINTS=endpoint), start_new_session=True,
        )  # fmt: skip
        stack.enter_context(process)
        stack.callback(process.kill)
        return process

    with contextlib.ExitStack() as stack, socket.create_server(("127.0.0.1", 0)) as listener:
        yield start


def line_of(process):
    return read_until(process.stdout.fileno(), "\n").strip()


@pytest.mark.parametrize(
    ("name", "wrapper"),
    [*((name, ()) for name in TABLE), ("exec", NAMESPACE)],
    ids=[*TABLE, "pid1"],
)
def test_the_command_gets_its_sockets_and_signals_and_may_clean_up(start, name, wrapper):
    if wrapper:
        require_namespaces()
    row, process = TABLE[name], start(name, SERVER, wrapper=wrapper)
    assert line_of(process).split() == [str(row.is_wrapper)] * 3
    (pid,) = children_of(process.pid) if wrapper else (process.pid,)
    others = signal.SIGUSR1, signal.SIGUSR2, signal.SIGWINCH, signal.SIGALRM, signal.SIGRTMAX
    for number in (*others, *row.survives):
        os.kill(pid, number)
        assert int(line_of(process)) == number
    os.kill(pid, signal.SIGTERM)
    output, errors = process.communicate(timeout=60)
    assert (process.returncode, output) == (row.stopped_code, b"")
    assert b"background" not in errors


@pytest.mark.parametrize("name", ["exec", "register"])
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_the_grace_period_holds_although_the_signal_is_repeated(start, name, number):
    script = "trap '' TERM INT; sleep 999 & echo $!; wait"
    process = start(name, ("sh", "-c", script), "--grace=500ms")
    worker = int(line_of(process))
    eventually("it is killed", lambda: process.send_signal(number) or process.poll())
    assert process.returncode == 128 + signal.SIGKILL
    assert not is_running(worker)
    warning = b"sent SIGKILL to what did not stop in time: sh; raise --grace if the server is slow"
    assert process.stderr.read().count(warning) == 1


@pytest.mark.parametrize("name", [name for name, row in TABLE.items() if row.is_wrapper])
def test_a_server_that_goes_into_the_background_is_stopped_and_named(start, name):
    script = "setsid sleep 999 & until grep -q sleep /proc/$!/comm; do :; done; echo $!"
    output, errors = start(name, ("sh", "-c", script)).communicate(timeout=60)
    assert errors.count(b"is stopped: sleep; a server must stay in the foreground\n") == 1
    assert not is_running(int(output))


# Its child prints the time from the parent's exit to SIGTERM, unless its cleanup is interrupted.
LEAVES_CHILD = sys.executable, "-ISc", """
import os, signal, sys, time
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
reader, writer = os.pipe()
if os.fork() == 0:
    signal.sigwait({signal.SIGTERM})
    seconds = time.monotonic() - float(os.read(reader, 100))
    if not signal.sigtimedwait({signal.SIGTERM}, 0.2):
        print(seconds)
else:
    os.write(writer, b"%f" % time.monotonic())
    exec(sys.argv[1])
"""  # fmt: skip


@pytest.mark.parametrize("name", [name for name, row in TABLE.items() if row.is_wrapper])
@pytest.mark.parametrize("ending", ["os._exit(0)", "os.kill(os.getpid(), signal.SIGKILL)"])
def test_what_a_command_leaves_behind_has_half_a_second_until_sigterm(start, name, ending):
    output, _ = start(name, (*LEAVES_CHILD, ending)).communicate(timeout=60)
    assert float(output) >= 0.5


def test_a_restarted_server_gets_the_sockets_again(start, endpoint, tmp_path):
    process = start("exec", SERVER)
    assert line_of(process) == "True True True"
    with Client(endpoint) as client:
        client.put(f"{tmp_path.name}/value", "1")
    assert line_of(process) == "True True True"


def test_a_waiting_candidate_survives_a_signal_for_the_command(start, endpoint, tmp_path):
    with Client(endpoint) as client, client.lock(tmp_path.name):
        process = start("elect", SERVER)
        eventually("it waits", lambda: len(client.keys(f"{tmp_path.name}/").entries) == 2)
        process.send_signal(signal.SIGUSR1)
        process.terminate()
        assert process.wait(60) == 128 + signal.SIGTERM
