"""``register`` with a real node and real commands, also in a terminal and as PID 1."""

from __future__ import annotations

import contextlib
import json
import os
import pty
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

import pytest

from anchor.agent.discovery.agent import ECHO_SECONDS
from anchor.client import Client
from anchor.conventions.instance_states import parse_record, state_keys
from tests.support.agent.syncing import Sync
from tests.support.api.serving import serving
from tests.support.cli.namespaces import NAMESPACE, require_namespaces
from tests.support.cli.processes import COMMAND, environment, read_until, run
from tests.support.cluster import forking
from tests.support.cluster.processes import children_of, is_running, running_cluster
from tests.support.cluster.programs import paused
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

# It prints each signal. It exits at SIGTERM, unless it has an argument.
SERVER = sys.executable, "-ISc", """
import os, signal, sys
numbers = {signal.Signals["SIG" + name] for name in "HUP INT QUIT TERM USR1".split()}
signal.pthread_sigmask(signal.SIG_BLOCK, numbers)
os.write(1, b"started\\n")
while (number := signal.sigwait(numbers)) != signal.SIGTERM or sys.argv[1:]:
    os.write(1, f"{number.name}\\n".encode())
sys.exit(7)
"""  # fmt: skip
ON_TERMINAL = sys.executable, "-ISc", """
import os, sys; os.login_tty(os.dup(0)); os.execvp(sys.argv[1], sys.argv[1:])
"""  # fmt: skip
FOREVER = "--drain=1h"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), 1) as running:
        yield running.nodes[0]


class Service:
    """The key of one test, and the ``register`` processes that keep it."""

    def __init__(self, directory, endpoint, stack):
        self.directory, self.endpoint, self._stack = directory, endpoint, stack
        self.client = stack.enter_context(Client(endpoint))
        self.key = f"{directory.name}/web/127-0-0-1-80"

    def start(self, *options, command=SERVER, wrapper=(), program=COMMAND, **streams):
        words = [
            *wrapper, *program, "register", "web", "127.0.0.1:80",
            f"--prefix={self.directory.name}", *options, *(("--", *command) if command else ()),
        ]  # fmt: skip
        log = self._stack.enter_context((self.directory / f"log-{time.time_ns()}").open("w"))
        streams = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": log} | streams
        process = forking.Popen(
            words, env=environment(ANCHOR_ENDPOINTS=self.endpoint), cwd=self.directory,
            start_new_session=True, **streams,
        )  # fmt: skip
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        if command[:3] == SERVER:
            read_until(process.stdout.fileno(), "started\n")
        return process, Sync(process, log)

    def wait_for_key(self):
        return eventually("the key exists", lambda: self.client.entry(self.key))

    def record(self):
        key = self.key.encode()
        return parse_record(key, self.client.get(state_keys(key).record))

    def wait_for_removal(self, message):
        eventually("the key is gone", lambda: self.client.get(self.key) is None)
        log = run("log", self.key, ANCHOR_ENDPOINTS=self.endpoint).stdout.decode()
        assert message in log
        assert "secret" not in log


@pytest.fixture
def web(node, tmp_path):
    with contextlib.ExitStack() as stack:
        yield Service(tmp_path, f"127.0.0.1:{node.http_port}", stack)


def next_line(process):
    return read_until(process.stdout.fileno(), "\n").strip()


@pytest.mark.parametrize("wrapper", [(), NAMESPACE], ids=["child", "pid1"])
def test_sigterm_deregisters_and_drains_while_other_signals_only_reach_the_command(web, wrapper):
    if wrapper:
        require_namespaces()
    with_sigquit = "env", "--default-signal=QUIT", *wrapper  # a shell's background job ignores it
    process, log = web.start(FOREVER, "--meta=zone=a,b", wrapper=with_sigquit)
    (pid,) = children_of(process.pid) if wrapper else (process.pid,)
    key = web.wait_for_key()
    assert json.loads(key.value)["meta"] == {"zone": "a,b"}
    log.wait_for(f"registered 127.0.0.1:80 as {web.key}")
    for name in ("SIGHUP", "SIGUSR1", "SIGQUIT"):
        os.kill(pid, signal.Signals[name])
        assert next_line(process) == name
    assert web.wait_for_key().mod_revision == key.mod_revision
    os.kill(pid, signal.SIGTERM)
    log.wait_for("draining")
    web.wait_for_removal("stopped by SIGTERM")
    assert web.record() is None
    os.kill(pid, signal.SIGHUP)
    assert next_line(process) == "SIGHUP"
    time.sleep(ECHO_SECONDS)
    os.kill(pid, signal.SIGTERM)
    assert process.wait(60) == 7
    assert len(log.errors.splitlines()) == 3, log.errors


def test_the_command_is_signaled_after_the_drain_and_killed_after_the_grace_time(web):
    process, log = web.start("--drain=300ms", "--grace=3s", command=(*SERVER, "stubborn"))
    log.wait_for("registered")
    started_at = time.monotonic()
    process.terminate()
    assert next_line(process) == "SIGTERM"
    assert time.monotonic() >= started_at + 0.3
    assert web.client.get(web.key) is None
    assert process.wait(60) == 128 + signal.SIGKILL


def test_the_key_goes_when_the_command_exits_although_its_children_remain(web):
    script = "trap '' TERM; sleep 999 & echo $!; read code; exit $code"
    process, _ = web.start("--ttl=1h", "--grace=1h", FOREVER, command=("sh", "-c", script))
    child = int(next_line(process))
    web.wait_for_key()
    os.write(process.stdin.fileno(), b"42\n")
    web.wait_for_removal("the command exited with 42")
    assert (web.record().state, web.record().was_healthy) == ("lost", True)
    assert is_running(child)
    os.kill(child, signal.SIGKILL)
    assert process.wait(60) == 42


@pytest.mark.parametrize("options", [(), ("--check=true",)])
def test_a_command_that_cannot_start_is_lost_and_never_listed(web, options):
    process, log = web.start(*options, command=("no-such-program",))
    assert process.wait(60) == 1
    assert log.errors.endswith("cannot start no-such-program: No such file or directory\n")
    assert not [*web.client.log(key=web.key)]
    assert web.record().state == "lost"
    assert web.record().output == "cannot start no-such-program: No such file or directory"


@pytest.mark.parametrize("options", [(), ("--check=false",)])
def test_a_command_that_exits_with_0_before_it_has_served_is_lost(web, options):
    process, _ = web.start(*options, command=("echo", "usage"))
    assert process.wait(60) == 0
    assert web.record().state == "lost"
    assert web.record().output.startswith("the command exited with 0 ")


def test_a_command_that_exits_with_0_after_a_successful_check_has_stopped(web):
    process, _ = web.start("--check=true", command=("head", "-n1"))
    web.wait_for_key()
    os.write(process.stdin.fileno(), b"\n")
    assert process.wait(60) == 0
    assert web.record() is None


@pytest.mark.parametrize("code", [0, 1])
def test_a_stop_that_reaches_a_starting_server_first_is_no_crash(web, code):
    script = (
        "import sys; from anchor import __main__; from anchor.agent.discovery import agent\n"
        "agent._LIKELY_STOP_SECONDS = agent._UNLIKELY_STOP_SECONDS = 3600\n"
        "sys.exit(__main__.main())"
    )
    server = "sh", "-c", f"trap 'exit {code}' TERM; echo $$; while :; do sleep 0.05; done"
    process, log = web.start("--ttl=1h", command=server, program=(sys.executable, "-c", script))
    pid = int(next_line(process))
    log.wait_for("registered")
    os.kill(pid, signal.SIGTERM)
    web.wait_for_removal(f"the command exited with {code}")
    process.terminate()
    assert process.wait(60) == code
    assert web.record() is None


def test_the_key_follows_a_check_command_that_leaks_nothing(web):
    healthy, count = web.directory / "healthy", web.directory / "count"
    script = "printf . >> count; setsid sleep 999 & echo secret; test -e healthy"
    process, log = web.start("--check", script, "--check-interval=10ms", "--check-timeout=1m")

    def resources():
        """Return the least use of threads, descriptors and children during some checks."""
        samples, end = [], count.stat().st_size + 5
        while not samples or count.stat().st_size < end:
            lists = (list(Path(f"/proc/{process.pid}/{each}").iterdir()) for each in ("task", "fd"))
            samples.append([*map(len, lists)])
            time.sleep(0.002)
        return [*map(min, zip(*samples, strict=True))]

    log.wait_for("not healthy yet: the check command exited with 1; its output: secret")
    eventually("the record has the output", lambda: "secret" in str(web.record()))
    assert web.client.get(web.key) is None
    healthy.touch()
    log.wait_for("registered")
    before, key = resources(), web.wait_for_key()
    eventually("many checks have run", lambda: count.stat().st_size > 30)
    assert all(now < then + 8 for now, then in zip(resources(), before, strict=True))
    assert web.wait_for_key().mod_revision == key.mod_revision
    healthy.unlink()
    web.wait_for_removal("unhealthy: the check command exited with 1")
    resources()
    healthy.touch()
    log.wait_for("registered", 2)
    assert len(log.errors.splitlines()) == 4, log.errors


def test_the_recovery_from_a_single_failed_check_is_reported(web):
    options = "--check=! rm failure", "--check-interval=10ms", "--check-timeout=1m"
    _, log = web.start(*options, "--rise=1", "--fall=1", command=())
    log.wait_for("registered")
    for failures in range(1, 6):
        (web.directory / "failure").touch()
        log.wait_for("unhealthy: ", failures)
        eventually("it reports the recovery", lambda: "registered" in log.errors.splitlines()[-1])


def test_an_unhealthy_instance_is_not_reported_while_its_removal_is_pending(web, node):
    os.mkfifo(web.directory / "results")
    options = '--check=read -r code < results; exit "$code"', "--check-timeout=1m", "--ttl=1h"
    process, log = web.start(*options, "--check-interval=10ms", "--rise=1", "--fall=1")
    with (web.directory / "results").open("r+b", buffering=0) as results:
        results.write(b"0\n")
        log.wait_for("registered")
        with paused(node):
            results.write(b"1\n0\n1\n")
            log.wait_for("unhealthy: ", 2)
            for _ in range(2):  # Between two signals, it reports its state.
                process.send_signal(signal.SIGUSR1)
                assert next_line(process) == "SIGUSR1"
        web.wait_for_removal("unhealthy: ")
        assert "registered" not in log.errors.rpartition("unhealthy: ")[2]


def test_a_restarted_instance_without_a_command_takes_over_its_key(web):
    first, _ = web.start("--ttl=2s", command=())
    old = web.wait_for_key()
    first.kill()
    second, log = web.start("--drain=0", command=())
    log.wait_for("registered")
    assert web.wait_for_key().mod_revision > old.mod_revision
    second.send_signal(signal.SIGHUP)
    assert second.wait(60) == 0
    web.wait_for_removal("stopped by SIGHUP")


def test_the_command_runs_with_a_silent_cluster_and_stops_without_a_drain(web):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        endpoint = f"--endpoints=127.0.0.1:{silent.getsockname()[1]}"
        process, log = web.start(FOREVER, endpoint, "--timeout=1h", "--ttl=2s")
        log.wait_for("trying again")
        process.terminate()
        assert process.wait(60) == 7


@pytest.mark.parametrize(
    ("fault", "message"),
    [
        ("socket.getaddrinfo = lambda *a, **k: throw(socket.gaierror(-2, 'no name'))", "no name"),
        ("client.Client.register = lambda *a, **k: throw(MemoryError())", "MemoryError"),
        ("manager.RegistrationManager._round = lambda self: throw(KeyError('bug'))", "bug"),
    ],
    ids=["lookup", "setup", "manager"],
)
def test_no_error_in_the_background_stops_the_command(web, fault, message):
    script = (
        "import socket, sys; from anchor import __main__, client\n"
        "from anchor.client.discovery import manager\n"
        f"def throw(error): raise error\n{fault}\nsys.exit(__main__.main())"
    )
    process, log = web.start(FOREVER, "--ttl=1s", program=(sys.executable, "-c", script))
    log.wait_for(message)
    process.send_signal(signal.SIGHUP)
    assert next_line(process) == "SIGHUP"
    process.terminate()
    assert process.wait(60) == 7


def test_the_key_appears_once_the_token_file_exists_and_returns_after_a_deletion(web):
    _, log = web.start("--token-file=token", "--ttl=3s")
    log.wait_for("trying again")
    token = run("token", "new", "web", "--read=x", ANCHOR_ENDPOINTS=web.endpoint).stdout
    (web.directory / "new").write_bytes(token)
    (web.directory / "new").replace(web.directory / "token")
    web.wait_for_key()
    web.client.delete(web.key)
    web.wait_for_key()


def test_the_command_runs_with_a_rejected_token_until_that_is_replaced(web):
    pki = create_pki(web.directory / "pki", "node1")
    (web.directory / "token").write_text("wrong")
    (web.directory / "new").write_text("root")
    with serving({"TEST_SECURE": str(pki / "node1"), "TEST_USERS": "", "TEST_ADMIN": "root"}) as s:
        options = f"--endpoints=localhost:{s.port}", f"--ca={pki}/ca.crt", "--token-file=token"
        process, log = web.start(*options, "--ttl=3s")
        log.wait_for("authentication failed")
        (web.directory / "new").replace(web.directory / "token")
        log.wait_for("registered")
        process.send_signal(signal.SIGHUP)
        assert next_line(process) == "SIGHUP"


def test_the_key_returns_after_an_expiry_and_after_the_cluster_has_lost_its_data(tmp_path):
    with running_cluster(tmp_path / "cluster", 1) as cluster, contextlib.ExitStack() as stack:
        (node,) = cluster.nodes
        web = Service(tmp_path, f"127.0.0.1:{node.http_port}", stack)
        process, log = web.start("--ttl=2s")
        web.wait_for_key()
        process.send_signal(signal.SIGSTOP)
        web.wait_for_removal("expire")
        process.send_signal(signal.SIGCONT)
        web.wait_for_key()
        node.lose_disk()
        log.wait_for("trying again")
        cluster.start()
        web.wait_for_key()
        process.send_signal(signal.SIGHUP)
        assert next_line(process) == "SIGHUP"


def test_a_paused_cluster_does_not_keep_a_registered_instance_from_stopping(web, node):
    process, log = web.start("--drain=10ms", "--timeout=1h", "--ttl=1h")
    log.wait_for("registered")
    node.pause()
    try:
        process.terminate()
        assert process.wait(60) == 7
    finally:
        node.resume()
    assert "could not remove the key" in log.errors


def test_the_drain_counts_from_a_removal_that_was_delayed(web, node):
    process, log = web.start("--drain=6s", "--ttl=1h")
    log.wait_for("registered")
    node.pause()
    try:
        process.terminate()
        log.wait_for("draining")
        log.wait_for("trying again")
        resumed_at = time.monotonic()
    finally:
        node.resume()
    assert process.wait(60) == 7
    assert time.monotonic() >= resumed_at + 6
    web.wait_for_removal("stopped by SIGTERM")


@pytest.mark.parametrize("is_closed", [True, False], ids=["closed", "full"])
def test_standard_error_needs_no_reader(web, is_closed):
    read_end, write_end = os.pipe()
    with os.fdopen(read_end, "rb") as reader, os.fdopen(write_end, "wb", buffering=0) as writer:
        os.set_blocking(write_end, False)
        while writer.write(bytes(4096)):
            pass
        os.set_blocking(write_end, True)
        if is_closed:
            reader.close()
        process, _ = web.start("--drain=10ms", stderr=writer)
        web.wait_for_key()
        process.terminate()
        assert process.wait(60) == 7
    web.wait_for_removal("stopped by SIGTERM")


def test_the_command_reads_the_terminal_and_ctrl_c_deregisters_without_a_drain(web):
    script = 'trap "echo caught" INT; echo started; until read x; do :; done; exit $x'
    terminal, other_end = pty.openpty()
    with os.fdopen(terminal, "wb", buffering=0) as keyboard, os.fdopen(other_end, "rb"):
        process, log = web.start(
            FOREVER, command=("sh", "-c", script), stdin=other_end,
            wrapper=ON_TERMINAL,
        )  # fmt: skip
        read_until(terminal, "started")
        web.wait_for_key()
        keyboard.write(b"\x03")
        read_until(terminal, "caught")
        web.wait_for_removal("stopped by SIGINT")
        keyboard.write(b"5\n")
        assert process.wait(60) == 5
    assert "draining" not in log.errors


def test_killing_a_background_job_drains_before_the_signal_reaches_the_command(web):
    job = 'set -m; "$@" & read x; kill %1; read x; kill -USR1 %1; read x; kill -KILL %1'
    terminal, other_end = pty.openpty()
    with os.fdopen(terminal, "wb", buffering=0) as keyboard, os.fdopen(other_end, "rb"):
        process, _ = web.start(
            FOREVER, command=("env", *SERVER), stdin=other_end,
            wrapper=(*ON_TERMINAL, "bash", "-c", job, "bash"),
        )  # fmt: skip
        try:
            seen = read_until(terminal, "registered")
            if "started" not in seen:
                read_until(terminal, "started")
            keyboard.write(b"\n")
            read_until(terminal, "draining")
            keyboard.write(b"\n")
            read_until(terminal, "SIGUSR1")
        finally:
            keyboard.write(b"\n\n\n")
            process.wait(60)
