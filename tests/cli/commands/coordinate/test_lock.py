"""``lock`` and ``elect`` as processes, against a real node."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import RunSubcommand, UsageErrors
from anchor.client import Client
from tests.support.cli.processes import COMMAND, environment, run
from tests.support.cluster import forking
from tests.support.cluster.processes import Cluster, is_running, running_cluster
from tests.support.cluster.programs import paused
from tests.support.stopwatch import Stopwatch
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A single-node cluster."""
    with running_cluster(tmp_path_factory.mktemp("cluster"), 1) as running:
        yield running


@pytest.fixture
def endpoint(cluster: Cluster) -> str:
    """The node's endpoint."""
    return f"127.0.0.1:{cluster.nodes[0].http_port}"


def start(*arguments: str) -> subprocess.Popen[bytes]:
    """Start a subcommand, and capture its output together with that of its command."""
    return forking.Popen(
        [*COMMAND, *arguments], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, env=environment()
    )


def test_lock_requires_a_name_and_a_command() -> None:
    plan = parse_command_line(
        ["lock", "nightly", "--wait", "1m", "--", "./backup.sh", "-v"], {}, "anchor"
    )
    assert plan == RunSubcommand(
        "lock", ("nightly",), options={"wait": 60_000}, command=("./backup.sh", "-v")
    )
    for arguments in (
        ["lock", "n"],
        ["lock", "n", "--"],
        ["lock", "--", "x"],
        ["elect", "", "--", "x"],
    ):
        assert isinstance(parse_command_line(arguments, {}, "anchor"), UsageErrors), arguments


def test_command_gets_stdin_and_an_increasing_token_and_sets_the_exit_code(endpoint: str) -> None:
    show = (
        "lock",
        "n",
        "--endpoints",
        endpoint,
        "--",
        "sh",
        "-c",
        "cat; echo $ANCHOR_LOCK_TOKEN; exit 9",
    )
    first, second = run(*show, stdin=b"in "), run(*show, stdin=b"in ")
    assert (first.returncode, first.stderr) == (9, b"")
    tokens = [int(result.stdout.removeprefix(b"in ")) for result in (first, second)]
    assert 0 < tokens[0] < tokens[1]
    killed = run("lock", "n", "--endpoints", endpoint, "--", "sh", "-c", "kill -9 $$")
    assert killed.returncode == 128 + 9


def test_missing_command_is_reported_before_waiting_for_the_lock(endpoint: str) -> None:
    with Client(endpoint) as client, client.lock("long"):
        result = run("lock", "long", "--endpoints", endpoint, "--", "/no/such")
    assert result.stderr == (b"anchor: lock long: /no/such: command not found or not executable\n")
    assert result.returncode == 1


def test_expired_wait_exits_with_6_and_names_the_holder(endpoint: str) -> None:
    with Client(endpoint) as client, client.lock("busy", value="ann"):
        result = run("lock", "busy", "--wait", "200ms", "--endpoints", endpoint, "--", "echo", "in")
    assert (result.returncode, result.stdout) == (6, b"")
    assert result.stderr == b"anchor: lock busy: the lock is held by 'ann'\n"


def test_limit_admits_that_many_holders(endpoint: str) -> None:
    command = "lock", "pool", "--limit", "2", "--wait", "0", "--endpoints", endpoint, "--", "echo"
    with Client(endpoint) as client, client.semaphore("pool", 2, value="ann"):
        assert run(*command, "in").stdout == b"in\n"
        with client.semaphore("pool", 2):
            result = run(*command, "in")
    assert (result.returncode, result.stdout) == (6, b"")
    assert result.stderr == b"anchor: lock pool: the lock is held by 'ann' and 1 more\n"


def test_limit_is_a_positive_number_and_does_not_apply_to_elections() -> None:
    for limit in ("0", "1.5", "many", "100001"):
        plan = parse_command_line(["lock", "n", "--limit", limit, "--", "x"], {}, "anchor")
        assert "must be a number from 1 to 100000" in str(plan)
    plan = parse_command_line(["elect", "n", "--limit", "2", "--", "x"], {}, "anchor")
    assert isinstance(plan, UsageErrors)


def test_lost_lock_kills_a_process_group_that_ignores_sigterm(
    endpoint: str, tmp_path: Path
) -> None:
    pids = tmp_path / "pids"
    program = f"trap '' TERM; sleep 60 & echo $$ $! > {pids}; wait; wait"
    with (
        start(
            "lock", "lost", "--ttl", "2s", "--endpoints", endpoint, "--", "sh", "-c", program
        ) as process,
        Client(endpoint) as client,
    ):
        running_pids = eventually(
            "it runs", lambda: pids.read_text().split() if pids.exists() else []
        )
        assert all(is_running(int(each)) for each in running_pids)
        client.delete_prefix("lost/")
        assert process.stdout is not None
        assert process.stdout.read() == b"anchor: lock lost: lock lost; terminating the command\n"
        assert process.wait(30) == 128 + signal.SIGKILL
        assert not any(is_running(int(each)) for each in running_pids)


@pytest.mark.parametrize("subcommand", ["lock", "elect"])
def test_a_loss_of_the_lock_does_not_count_once_the_command_has_finished(
    endpoint: str, subcommand: str
) -> None:
    name = f"finished-{subcommand}"
    program = "trap '' TERM; sleep 60 >&- 2>&- & echo $!"
    arguments = subcommand, name, "--ttl", "6s", "--endpoints", endpoint, "--"
    with start(*arguments, "sh", "-c", program) as process, Client(endpoint) as client:
        leftover = int(process.stdout.readline())
        assert b"in the background is stopped" in process.stdout.readline()
        client.delete_prefix(f"{name}/")
        assert b"lock lost" in process.stdout.readline()
        assert (process.stdout.read(), process.wait(30)) == (b"", 0)
        assert not is_running(leftover)


def test_a_command_that_finishes_after_the_lock_has_expired_fails(
    endpoint: str, tmp_path: Path
) -> None:
    """The host is suspended, and the command is the first to run again."""
    os.mkfifo(go := tmp_path / "go")
    program = f"sleep 60 & echo $$ $PPID; read line < {go}"
    arguments = "lock", "late", "--ttl", "3s", "--endpoints", endpoint, "--"
    with start(*arguments, "sh", "-c", program) as process, Client(endpoint) as client:
        command, reaper = map(int, process.stdout.readline().split())
        try:
            os.kill(reaper, signal.SIGSTOP)
            process.send_signal(signal.SIGSTOP)
            with client.lock("late", wait=30):
                go.write_text("\n")
            eventually("the command has exited", lambda: not is_running(command))
        finally:
            os.kill(reaper, signal.SIGCONT)
            process.send_signal(signal.SIGCONT)
        assert b"lock lost" in process.stdout.read()
        assert process.wait(30) == 1


def test_elect_survives_an_outage_but_fails_if_the_cluster_is_unreachable_at_start(
    cluster: Cluster, endpoint: str
) -> None:
    arguments = (
        "elect",
        "patient",
        "--ttl",
        "2s",
        "--timeout",
        "1s",
        "--endpoints",
        endpoint,
        "--",
    )
    with (
        Client(endpoint) as client,
        client.lock("patient", ttl=60) as lock,
        start(*arguments, "echo", "in") as process,
    ):
        eventually("it waits", lambda: len(client.keys("patient/").entries) == 2)
        with paused(cluster.nodes[0]):
            assert process.stdout is not None
            assert process.stdout.readline().endswith(b"; retrying\n")
        eventually("it waits again", lambda: len(client.keys("patient/").entries) == 2)
        client.delete_prefix("patient/")
        lock.release()
        assert process.stdout.read() == b"in\n"
        assert process.wait(30) == 0
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        unreachable = f"127.0.0.1:{closed.getsockname()[1]}"
        assert run("elect", "patient", "--endpoints", unreachable, "--", "echo").returncode == 7


def test_partitioned_holder_terminates_its_command_within_the_ttl(
    cluster: Cluster, endpoint: str
) -> None:
    program = "trap 'exit 0' TERM; echo in; while :; do sleep 0.05; done"
    with start(
        "lock", "cut", "--ttl", "3s", "--endpoints", endpoint, "--", "sh", "-c", program
    ) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"in\n"
        with paused(cluster.nodes[0]):
            with Stopwatch() as watch:
                assert process.stdout.readline().endswith(b"lock lost; terminating the command\n")
            assert watch.seconds < 3 + 1  # the TTL plus a margin
        assert process.wait(30) == 1  # the command succeeded, but the lock was lost


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_signal_stops_the_command_or_the_wait_and_frees_the_lock(
    endpoint: str, number: signal.Signals
) -> None:
    name = f"signal {number}"
    program = "trap 'exit 3' TERM INT; echo in; while :; do sleep 0.05; done"
    arguments = ("lock", name, "--endpoints", endpoint, "--", "sh", "-c", program)
    with start(*arguments) as holder, Client(endpoint) as client:
        assert holder.stdout is not None
        assert holder.stdout.readline() == b"in\n"
        with start(*arguments) as waiting:
            eventually("it waits", lambda: len(client.keys(f"{name}/").entries) == 2)
            waiting.send_signal(number)
            assert waiting.wait(30) == 128 + number
        assert len(client.keys(f"{name}/").entries) == 1
        holder.send_signal(number)
        assert holder.wait(30) == 3
        assert client.keys(f"{name}/").entries == ()


def test_killing_the_holder_kills_the_command_and_its_children(endpoint: str) -> None:
    """This holds even if the command has only just started."""
    program = "kill -9 $PPID; sleep 60 & echo $$ $!; wait"
    with start("lock", "dies", "--endpoints", endpoint, "--", "sh", "-c", program) as process:
        assert process.stdout is not None
        pids = [int(each) for each in process.stdout.readline().split()]
        eventually("they have ended", lambda: not any(map(is_running, pids)))


def test_elect_restarts_its_command_after_regaining_leadership(
    endpoint: str, tmp_path: Path
) -> None:
    go = tmp_path / "go"
    os.mkfifo(go)
    program = f"echo $ANCHOR_LOCK_TOKEN; read code < {go}; exit $code"
    arguments = ("elect", "lead", "--ttl", "2s", "--value", "ann", "--endpoints", endpoint, "--")
    with start(*arguments, "sh", "-c", program) as process, Client(endpoint) as client:
        assert process.stdout is not None
        first = int(process.stdout.readline())
        leader = client.election("lead").leader()
        assert leader is not None
        assert (leader.value, leader.token) == (b"ann", first)
        client.delete_prefix("lead/")
        assert (
            process.stdout.readline() == b"anchor: elect lead: lock lost; terminating the command\n"
        )
        assert int(process.stdout.readline()) > first
        go.write_text("4\n")
        assert process.wait(30) == 4
        assert client.election("lead").leader() is None


def test_elect_restarts_a_command_that_was_killed_while_elect_was_paused(endpoint: str) -> None:
    arguments = "elect", "paused", "--ttl", "3s", "--endpoints", endpoint, "--"
    with start(*arguments, "sh", "-c", "echo $$; exec sleep 60") as process:
        first = int(process.stdout.readline())
        process.send_signal(signal.SIGSTOP)
        try:
            eventually("the command is killed", lambda: not is_running(first))
        finally:
            process.send_signal(signal.SIGCONT)
        assert b"lock lost" in process.stdout.readline()
        assert int(process.stdout.readline()) != first
        process.terminate()
        assert process.wait(30) == 128 + signal.SIGTERM
