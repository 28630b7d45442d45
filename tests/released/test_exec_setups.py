"""Start scripts and stops of ``exec`` that worked with a release also work with this version."""

import contextlib
import os
import shlex
import subprocess
import sys

import pytest

from anchor.agent.delivery.rollout.fleet import read_attempts
from anchor.conventions.rollouts import WILLS
from tests.agent.delivery.fleets import DRAINING, Fleet
from tests.cli.processes import environment, read_until
from tests.cluster import forking
from tests.cluster.processes import command, running_cluster
from tests.released.running import require_sources
from tests.released.versions import VERSION_0_8, VERSION_0_9
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

# It drains for longer than ``exec`` waits for a script, and a second SIGTERM aborts that.
SERVER = """
import os, signal
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
print("started", os.environ["V"], flush=True)
signal.sigwait({signal.SIGTERM})
print("aborted" if signal.sigtimedwait({signal.SIGTERM}, 1.2) else "flushed", flush=True)
"""
CLEANUP = "trap 'rm -f app.pid' EXIT INT TERM;"
INNER_SCRIPT = shlex.quote(f'{CLEANUP} "$@"')
FORWARD = "trap 'kill $server; wait $server' TERM;"
# The name, the release with which it worked, the shell, and the script. "$@" is the server.
SCRIPTS = [
    ("cleanup", VERSION_0_8, "bash", f'{CLEANUP} "$@"'),
    ("forward", VERSION_0_9, "bash", f'{FORWARD} "$@" & server=$!; wait'),
    (
        "forward to a pipeline",
        VERSION_0_9,
        "bash",
        f'{FORWARD} "$@" | cat & server=$(jobs -p); wait',
    ),
]
MORE_SCRIPTS = [
    ("no trap", VERSION_0_8, "sh", '"$@"; exit'),
    ("exit trap", VERSION_0_8, "bash", """trap 'rm -f app.pid' EXIT; "$@" """),
    ("cleanup in sh", VERSION_0_8, "sh", f'{CLEANUP} "$@"'),
    ("cleanup and wait", VERSION_0_8, "bash", f'{CLEANUP} "$@" & wait'),
    ("cleanup and sidecar", VERSION_0_8, "bash", f'{CLEANUP} sleep 600 & "$@"'),
    ("cleanup and input", VERSION_0_8, "bash", f'{CLEANUP} echo | "$@"'),
    ("nested", VERSION_0_8, "bash", f'{CLEANUP} sh -c {INNER_SCRIPT} sh "$@"'),
    ("forward in sh", VERSION_0_9, "sh", f'{FORWARD} "$@" & server=$!; wait'),
    ("forward and log", VERSION_0_9, "bash", f'exec > >(cat); {FORWARD} "$@" & server=$!; wait'),
    ("forward with input", VERSION_0_9, "bash", f'{FORWARD} "$@" <&0 & server=$!; wait'),
    ("job control", VERSION_0_9, "bash", f'set -m; {FORWARD} "$@" & server=$!; wait'),
    (
        "forward later", VERSION_0_9, "bash",
        """trap 'sleep 1 && kill $! && wait' TERM; "$@" & wait""",
    ),
]  # fmt: skip


def cases():
    for row in SCRIPTS + MORE_SCRIPTS:
        name, release, shell, script = row
        for version in None, release:
            marks = [pytest.mark.extended] if version or row in MORE_SCRIPTS else []
            yield pytest.param(version, shell, script, id=f"{name}-{version}", marks=marks)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), 1) as running:
        yield running


@pytest.fixture
def fleet(cluster, tmp_path):
    with contextlib.ExitStack() as stack:
        yield Fleet(cluster, tmp_path, stack)


@pytest.mark.parametrize(("version", "shell", "script"), list(cases()))
def test_a_restart_gives_the_server_of_a_script_one_sigterm(fleet, version, shell, script):
    sources = version and require_sources(version)
    words = [
        *command(sources), "exec", fleet.prefix, "--restart", f"--endpoints={fleet.endpoints[0]}",
        "--", shell, "-c", f"cd {fleet.directory}; {script}", shell, sys.executable, "-ISc", SERVER,
    ]  # fmt: skip
    with (
        open(os.devnull, "rb") as null,  # noqa: PTH123 - read-only, as under systemd
        forking.Popen(
            words, cwd=sources, env=environment(), stdin=null, stdout=subprocess.PIPE
        ) as process,
    ):
        try:
            read_until(process.stdout.fileno(), "started one\n")
            fleet.put("two")
            assert read_until(process.stdout.fileno(), "started two\n") == "flushed\nstarted two\n"
        finally:
            process.kill()


@pytest.mark.parametrize(
    "version", [None, pytest.param(VERSION_0_8, marks=pytest.mark.extended)], ids=str
)
def test_a_kill_while_the_server_drains_does_not_pause_the_rollout(fleet, version):
    sources = version and require_sources(version)
    options = "--min-uptime=200ms", "--grace=10m"
    fleet.start("first", options=options, server=DRAINING, sources=sources)
    fleet.expect("current")
    fleet.put("two")
    assert fleet.wait() == 0
    (fleet.directory / "drain").touch()
    fleet.hosts["first"].terminate()
    eventually("it drains", lambda: fleet.reached("draining"))
    eventually("no will", lambda: not fleet.client.keys(fleet.root + WILLS).entries)
    fleet.hosts["first"].kill()
    assert read_attempts(fleet.client, fleet.root) == []
