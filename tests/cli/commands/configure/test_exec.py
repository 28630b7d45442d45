"""``exec`` with a real node and real commands, also in a terminal and as PID 1."""

from __future__ import annotations

import contextlib
import os
import pty
import signal
import socket
import subprocess
import sys
from functools import partial

import pytest

from anchor.agent.delivery.fallback import Cache
from anchor.agent.delivery.source import Input
from anchor.agent.delivery.target import DeliveryError
from anchor.agent.delivery.variables import variables_of
from anchor.client import Client, Key
from tests.support.cli.namespaces import NAMESPACE, require_namespaces
from tests.support.cli.processes import COMMAND, environment, read_until, run
from tests.support.cluster import forking
from tests.support.cluster.processes import running_cluster
from tests.support.testing.libraries import patching_libraries
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

MODES = pytest.mark.parametrize("mode", [(), ("--restart",)], ids=["plain", "restart"])

# It holds a lock that a second copy could not get, and has a worker that any signal would end.
SERVER = """
import fcntl, os, signal, subprocess, sys
lock = open(sys.argv[1], "w")
fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
value = os.environ["VALUE"]
if value == "bad":
    sys.exit(9)
worker = subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
numbers = {signal.Signals["SIG" + name] for name in "HUP INT QUIT TERM USR1 USR2 WINCH".split()}
signal.pthread_sigmask(signal.SIG_BLOCK, numbers)
os.write(1, f"started {value}\\n".encode())
while (number := signal.sigwait(numbers)) != signal.SIGTERM or value == "stubborn":
    if number == signal.SIGTERM:
        value = "yields to the second"
    worker.stdin.write(b".")
    assert worker.stdout.read(1) == b"."
    os.write(1, f"{number.name}\\n".encode())
sys.exit(7)
"""
# The task outlasts the start of the worker's shutdown.
CELERY_TASKS = """
import os
from celery import Celery, signals

app = Celery(broker="memory://")
read_end, write_end = os.pipe()

@app.task
def work():
    os.write(1, f"started {os.environ['VALUE']}\\n".encode())
    os.read(read_end, 1)
    os.write(1, b"finished\\n")

@signals.worker_ready.connect
def start(**_):
    work.delay()

@signals.worker_shutting_down.connect
def release(**_):
    os.write(write_end, b".")
"""


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), 1) as running:
        yield running.nodes[0]


def line_of(process):
    return read_until(process.stdout.fileno(), "\n").strip()


def error_of(process, text):
    return read_until(process.stderr.fileno(), text)


class App:
    """The keys of one test, and the ``exec`` processes that read them."""

    def __init__(self, directory, endpoint, stack):
        self.prefix, self.endpoint, self._stack = f"{directory.name}/", endpoint, stack
        self.client = stack.enter_context(Client(endpoint))
        self.server = sys.executable, "-ISc", SERVER, str(directory / "lock")

    def put(self, name, value):
        self.client.put(self.prefix + name, value)

    def start(self, *options, command=None, wrapper=(), **streams):
        words = [*wrapper, *COMMAND, "exec", self.prefix, *options, "--", *(command or self.server)]
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE) | streams
        variables = environment(ANCHOR_ENDPOINTS=self.endpoint)
        process = forking.Popen(words, env=variables, start_new_session=True, **streams)
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        return process


@pytest.fixture
def app(node, tmp_path):
    with contextlib.ExitStack() as stack:
        app = App(tmp_path, f"127.0.0.1:{node.http_port}", stack)
        app.put("value", "1")
        yield app


def variables(keys, allowed=()):
    return variables_of(Input(1, {b"app/": keys}), allowed, ["true"])


@pytest.mark.parametrize(
    "name",
    ["path", "ld/preload", "ld-audit", "dyld.x", "bash/env", "env", "bash/func/ls", "pythonpath",
     "node/options", "java/tool/options", "_java_options", "perl5opt", "rubyopt", "gconv/path",
     "git/ssh/command", "anchor/token", "pythonwarnings", "pythonbreakpoint"],
)  # fmt: skip
def test_a_variable_that_chooses_code_needs_permission(name):
    keys = {name.encode(): b"secret"}
    with pytest.raises(DeliveryError, match=f"^app/{name}: .* --allow") as refusal:
        variables(keys, ["OTHER"])
    allowed = str(refusal.value).split()[-3]
    assert variables(keys, [allowed]) == {allowed: b"secret"}
    with pytest.raises(DeliveryError, match="--allow"):
        variables_of(Input(1, {b"app/": keys}), (), ["true"], keep_case=True)


@pytest.mark.parametrize("name", ["PYTHONUNBUFFERED", "LD_SDK_KEY"])
def test_a_harmless_variable_needs_no_permission(name):
    assert variables({name.encode(): b"1"}) == {name: b"1"}


def test_folders_are_skipped_only_if_they_cause_an_error():
    keys = {b"db/": b"", b"db/host": b"a"}
    assert variables(keys) == {"DB_": b"", "DB_HOST": b"a"}
    assert variables(keys | {b"": b""}) == variables(keys | {b"ld/": b""}) == {"DB_HOST": b"a"}


def test_the_case_is_kept_also_in_the_cache(app, tmp_path):
    options = "--keep-case", f"--cache={tmp_path}/cache"
    for value in ("kept", "no\0variable"):
        app.put("TF_VAR_region", value)
        assert line_of(app.start(*options, command=("printenv", "TF_VAR_region"))) == "kept"
    render, warnings = partial(variables_of, allowed=(), command=(), keep_case=True), []
    cache = partial(Cache, tmp_path / "cache", [app.prefix.encode()], render, warnings.append)
    assert cache(keep_case=True).variables == {"TF_VAR_region": b"kept", "value": b"1"}
    assert cache().variables is None
    assert "--keep-case" in warnings[0]


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ({b"a": b"secret\0"}, "app/a.* NUL"),
        ({b"a/b": b"secret", b"a_b": b"secret"}, "app/a/b.*app/a_b.* A_B"),
        ({b"": b"secret"}, "app/.* empty"),
        ({b"a": b"secret" * 400_000}, "app/a: needs"),
        ({b"k%d" % n: b"secret" * (20_000 + n) for n in range(60)}, "app/k59: is the largest"),
    ],
)
def test_what_no_environment_can_hold_is_an_error_that_names_the_key(keys, message):
    with pytest.raises(DeliveryError, match=message) as refusal:
        variables(keys)
    assert "secret" not in str(refusal.value)


@MODES
def test_the_command_gets_the_keys_and_standard_input_and_gives_the_exit_code(app, mode):
    app.put("db/host", "common")
    app.client.put(f"later-{app.prefix}db_host", b"$(x) '\n\xff")
    script = 'printf "%s|" "$VALUE" "$DB_HOST"; cat; yes | head -1; exit 42'
    process = app.start(f"later-{app.prefix}", *mode, command=("sh", "-c", script))
    assert process.communicate(b"input", timeout=60) == (b"1|$(x) '\n\xff|inputy\n", b"")
    assert process.returncode == 42


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        (("none/", "--", "true"), 1, b"--allow-empty"),
        (("none/", "--allow-empty", "--allow", "PATH", "--allow", "ENV", "--", "true"), 0, b""),
        (("none", "--", "true"), 2, b"write exec none/"),
        (("none/", "--", "no-such-program"), 1, b"command not found"),
        (("none/", "--rollout", "r", "--", "true"), 2, b"requires --restart"),
        (("none/", "--restart", "--check=true", "--", "true"), 2, b"requires --rollout"),
    ],
)
def test_a_command_that_cannot_start_says_why(app, words, code, message):
    result = run("exec", *words, ANCHOR_ENDPOINTS=app.endpoint)
    assert (result.returncode, message in result.stderr) == (code, True), result.stderr


@MODES
def test_orphans_are_reaped_as_pid_1(app, mode):
    require_namespaces()
    script = "pid=$(true & echo $!); while [ -e /proc/$pid ]; do sleep 0.01; done; kill -9 $$"
    process = app.start(*mode, command=("sh", "-c", script), wrapper=NAMESPACE)
    assert process.wait(60) == 128 + signal.SIGKILL


@pytest.mark.parametrize("wrapper", [(), NAMESPACE], ids=["child", "pid1"])
def test_a_restarted_command_reads_the_terminal_and_survives_ctrl_c(app, wrapper):
    if wrapper:
        require_namespaces()
    script = 'trap "echo caught" INT; echo "value=$VALUE"; until read x; do :; done; exit $x'
    terminal, other_end = pty.openpty()
    take = "import os,sys; os.login_tty(os.dup(0)); os.execvp(sys.argv[1], sys.argv[1:])"
    with os.fdopen(terminal, "wb", buffering=0) as keyboard, os.fdopen(other_end, "rb"):
        process = app.start(
            "--restart", command=("sh", "-c", script), stdin=other_end,
            wrapper=(sys.executable, "-ISc", take, *wrapper),
        )  # fmt: skip
        read_until(terminal, "value=1")
        app.put("value", "2")
        read_until(terminal, "value=2")
        keyboard.write(b"\x03")
        read_until(terminal, "caught")
        keyboard.write(b"5\n")
        assert process.wait(60) == 5


def test_only_a_valid_change_restarts_and_never_beside_the_old_command(app):
    app.put("value", "stubborn")
    process = app.start("--restart", "--grace", "3s")
    assert line_of(process) == "started stubborn"
    app.put("ld/preload", "x")
    error_of(process, "--allow LD_PRELOAD")
    app.client.txn([], [Key(app.prefix).delete_prefix()])
    error_of(process, "there are no keys")
    app.put("VALUE", "stubborn")
    process.send_signal(signal.SIGUSR1)
    assert line_of(process) == "SIGUSR1"
    app.put("VALUE", "2")
    assert [line_of(process), line_of(process)] == ["SIGTERM", "started 2"]
    process.terminate()
    errors = process.communicate(timeout=60)[1]
    assert (errors.count(b"restarting"), errors.count(b"sent SIGKILL")) == (1, 1)


def test_a_restart_stops_the_child_of_a_shell_and_waits_for_it(app):
    child = """
import os, signal
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
print("started", os.environ["VALUE"], flush=True)
print(signal.sigwait({signal.SIGTERM}).name, flush=True)
print(input())
"""
    shell = "sh", "-c", '"$@"; exit', "sh", sys.executable, "-ISc", child
    process = app.start("--restart", "--grace", "10m", command=shell)
    assert line_of(process) == "started 1"
    app.put("value", "2")
    assert line_of(process) == "SIGTERM"
    os.write(process.stdin.fileno(), b"cleaned up\n")
    assert [line_of(process), line_of(process)] == ["cleaned up", "started 2"]


@pytest.mark.extended
@pytest.mark.parametrize(
    "script",
    ['exec "$@"', """trap 'kill $!; wait' TERM; "$@" & wait""", """trap : EXIT TERM; "$@" """],
    ids=["direct", "forward", "cleanup"],
)
def test_celery_finishes_its_task_at_a_restart_and_at_shutdown(app, tmp_path, script):
    (tmp_path / "tasks.py").write_text(CELERY_TASKS)
    python = "env", f"PYTHONPATH={patching_libraries()}:{tmp_path}", sys.executable
    worker = *python, "-m", "celery", "--quiet", "--app=tasks", "worker", "--concurrency=1"
    process = app.start("--restart", command=("bash", "-c", script, "bash", *worker))
    assert line_of(process) == "started 1"
    app.put("value", "2")
    assert "finished" in read_until(process.stdout.fileno(), "started 2")
    if "EXIT" not in script:  # That script passes no shutdown on.
        process.terminate()
        assert b"finished" in process.communicate(timeout=60)[0]


def test_sigterm_during_a_restart_starts_no_new_command(app):
    app.put("value", "stubborn")
    process = app.start("--restart", "--grace", "10m")
    assert line_of(process) == "started stubborn"
    app.put("value", "2")
    assert line_of(process) == "SIGTERM"
    process.terminate()
    assert process.communicate(timeout=60)[0] == b""
    assert process.returncode == 7


@MODES
def test_it_waits_for_the_cluster_until_it_is_stopped(app, mode):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        endpoint = f"127.0.0.1:{closed.getsockname()[1]}"
        process = app.start(*mode, "--endpoints", endpoint, "--timeout", "200ms")
        assert endpoint in error_of(process, "the command is not running")
        process.send_signal(signal.SIGUSR1)
        process.terminate()
        assert process.wait(60) in {-signal.SIGTERM, 128 + signal.SIGTERM}


def test_a_failed_restart_in_a_rollout_returns_to_the_previous_variables(app):
    name = f"rollouts/{app.prefix[:-1]}"
    process = app.start("--restart", "--rollout", name, "--min-uptime", "3s")
    assert line_of(process) == "started 1"
    app.put("value", "bad")
    assert line_of(process) == "started 1"
    error_of(process, "exited with 9")
    app.put("value", "2")
    assert line_of(process) == "started 2"
    assert run("rollout", name, "--wait", "50s", ANCHOR_ENDPOINTS=app.endpoint).returncode == 0
    process.terminate()
    assert process.wait(60) == 7


@MODES
def test_a_host_that_ran_before_starts_with_invalid_keys_or_a_hung_cluster(app, mode, tmp_path):
    def start(*options):
        options = "prdo/", *mode, f"--cache={tmp_path}/cache", *options
        return app.start(*options, command=("printenv", "VALUE")).communicate(timeout=60)

    assert b"the prefix 'prdo/' has no keys" in start()[1]
    for name, value in ("value", "2"), ("2fa", "x"), ("value", "3"):
        app.put(name, value)
    output, errors = start()
    assert (output, b"2fa" in errors) == (b"2\n", True)
    with socket.create_server(("127.0.0.1", 0)) as hung:
        output, errors = start(f"--endpoints=127.0.0.1:{hung.getsockname()[1]}", "--timeout=100s")
    assert (output, b"variables of the cache" in errors) == (b"2\n", True)


def test_a_command_that_crashes_again_after_a_change_starts_from_the_cache(app, tmp_path):
    script = 'echo "$VALUE"; read code; exit $code'
    start = partial(
        app.start, "--restart", f"--cache={tmp_path}/cache", command=("sh", "-c", script)
    )

    def crash(process):
        os.write(process.stdin.fileno(), b"9\n")

    process = start()
    assert line_of(process) == "1"
    app.put("value", "bad")
    assert line_of(process) == "bad"
    eventually("the new cache", lambda: '"bad"' in (tmp_path / "cache").read_text())
    crash(process)
    assert process.wait(60) == 9
    process = start()
    assert line_of(process) == "bad"
    crash(process)
    assert process.wait(60) == 9
    process = start()
    assert line_of(process) == "1"
    assert "crashed repeatedly" in error_of(process, "automatic retry")
    app.put("value", "2")
    assert line_of(process) == "2"


def test_an_outage_leaves_the_command_running_and_delays_a_new_one(app, node):
    running = app.start("--restart")
    assert line_of(running) == "started 1"
    node.kill()
    try:
        booting = app.start(command=("printenv", "VALUE"))
        error_of(booting, "waiting for the cluster")
        running.send_signal(signal.SIGUSR1)
        assert line_of(running) == "SIGUSR1"
    finally:
        node.start()
    assert line_of(booting) == "1"
    app.put("value", "2")
    assert line_of(running) == "started 2"
