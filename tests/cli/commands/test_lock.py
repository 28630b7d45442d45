"""``lock`` and ``elect`` as processes, against a real node."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
from typing import TYPE_CHECKING

import pytest

from anchor.cli.parse import RunSubcommand, UsageErrors, parse_command_line
from anchor.client import Client
from tests.cli.processes import COMMAND, environment, run
from tests.cluster.processes import Cluster, eventually, is_running, running_cluster
from tests.cluster.test_client import paused
from tests.stopwatch import Stopwatch

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A single-node cluster."""
    with running_cluster(tmp_path_factory.mktemp("cluster"), 1) as running:
        yield running


@pytest.fixture
def at(cluster: Cluster) -> str:
    """The node's endpoint."""
    return f"127.0.0.1:{cluster.nodes[0].http_port}"


def started(*arguments: str) -> subprocess.Popen[bytes]:
    """Start a subcommand, and capture its output together with that of its command."""
    return subprocess.Popen(
        [*COMMAND, *arguments], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, env=environment()
    )


def test_a_command_belongs_to_it() -> None:
    plan = parse_command_line(
        ["lock", "nightly", "--wait", "1m", "--", "./backup.sh", "-v"], {}, "anchor"
    )
    assert plan == RunSubcommand(
        "lock", ("nightly",), wait_ms=60_000, command=("./backup.sh", "-v")
    )
    for words in (
        ["lock", "n"],
        ["lock", "n", "--"],
        ["lock", "--", "x"],
        ["elect", "", "--", "x"],
    ):
        assert isinstance(parse_command_line(words, {}, "anchor"), UsageErrors), words


def test_the_command_has_the_token_and_its_status_is_ours(at: str) -> None:
    show = (
        "lock",
        "n",
        "--endpoints",
        at,
        "--",
        "sh",
        "-c",
        "cat; echo $ANCHOR_LOCK_TOKEN; exit 9",
    )
    first, second = run(*show, stdin=b"in "), run(*show, stdin=b"in ")
    assert (first.returncode, first.stderr) == (9, b"")
    tokens = [int(done.stdout.removeprefix(b"in ")) for done in (first, second)]
    assert 0 < tokens[0] < tokens[1]
    killed = run("lock", "n", "--endpoints", at, "--", "sh", "-c", "kill -9 $$")
    assert killed.returncode == 128 + 9


def test_a_misspelt_command_is_told_before_others_are_done(at: str) -> None:
    with Client(at) as client, client.lock("long"):
        done = run("lock", "long", "--endpoints", at, "--", "/no/such")
    assert done.stderr == (b"anchor: lock long: /no/such: command not found or not executable\n")
    assert done.returncode == 1


def test_six_says_that_the_time_to_wait_ran_out(at: str) -> None:
    with Client(at) as client, client.lock("busy", value="ann"):
        done = run("lock", "busy", "--wait", "200ms", "--endpoints", at, "--", "echo", "in")
    assert (done.returncode, done.stdout) == (6, b"")
    assert done.stderr == b"anchor: lock busy: the lock is held by 'ann'\n"


def test_a_lost_lock_ends_the_command_with_all_it_started(at: str, tmp_path: Path) -> None:
    pids = tmp_path / "pids"
    program = f"trap '' TERM; sleep 60 & echo $$ $! > {pids}; wait; wait"
    with (
        started(
            "lock", "lost", "--ttl", "2s", "--endpoints", at, "--", "sh", "-c", program
        ) as verb,
        Client(at) as client,
    ):
        found = eventually("it runs", lambda: pids.read_text().split() if pids.exists() else [])
        assert all(is_running(int(each)) for each in found)
        client.delete_prefix("lost/")
        assert verb.stdout is not None
        assert verb.stdout.read() == b"anchor: lock lost: lock lost; terminating the command\n"
        assert verb.wait(30) == 128 + signal.SIGKILL
        assert not any(is_running(int(each)) for each in found)


@pytest.mark.parametrize("is_lost", [False, True])
def test_what_a_command_leaves_behind_ends_before_anybody_else_begins(
    at: str, tmp_path: Path, *, is_lost: bool
) -> None:
    pid = tmp_path / "pid"
    deaf = f"sh -c 'trap \"\" TERM; echo $$ > {pid}; exec sleep 60' >&- 2>&- &"
    program = f"{deaf} until [ -s {pid} ]; do sleep 0.01; done; {'exec sleep 60' * is_lost}"
    words = ("lock", "left", "--ttl", "2s", "--endpoints", at, "--", "sh", "-c", program)
    with started(*words) as verb, Client(at) as client:
        left = int(eventually("it runs", lambda: pid.read_text() if pid.exists() else ""))
        if is_lost:
            client.delete_prefix("left/")
        verb.wait(30)
        eventually("it has ended", lambda: not is_running(left))


def test_who_campaigns_stays_while_the_cluster_is_away(cluster: Cluster, at: str) -> None:
    words = ("elect", "patient", "--ttl", "2s", "--timeout", "1s", "--endpoints", at, "--")
    with (
        Client(at) as client,
        client.lock("patient", ttl=60),
        started(*words, "echo", "in") as verb,
    ):
        eventually("it waits", lambda: len(client.keys("patient/").entries) == 2)
        with paused(cluster.nodes[0]):
            assert verb.stdout is not None
            assert verb.stdout.readline().endswith(b"; retrying\n")
        eventually("it waits again", lambda: len(client.keys("patient/").entries) == 2)
        client.delete_prefix("patient/")
        assert verb.stdout.read() == b"in\n"
        assert verb.wait(30) == 0
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        unreachable = f"127.0.0.1:{closed.getsockname()[1]}"
        assert run("elect", "patient", "--endpoints", unreachable, "--", "echo").returncode == 7


def test_a_holder_who_hears_nothing_ends_its_command_in_time(cluster: Cluster, at: str) -> None:
    program = "trap 'exit 0' TERM; while :; do sleep 0.05; done"
    with started(
        "lock", "cut", "--ttl", "3s", "--endpoints", at, "--", "sh", "-c", program
    ) as verb:
        with Client(at) as client:
            eventually("it holds", lambda: client.keys("cut/").entries)
        with paused(cluster.nodes[0]):
            with Stopwatch() as watch:
                assert verb.stdout is not None
                assert verb.stdout.readline().endswith(b"lock lost; terminating the command\n")
            assert watch.seconds < 3 + 1  # the TTL plus a margin
        assert verb.wait(30) == 1  # the command succeeded, but the lock was lost


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_signals_end_the_command_or_the_waiting(at: str, number: signal.Signals) -> None:
    name = f"told {number}"
    program = "trap 'exit 3' TERM INT; echo in; while :; do sleep 0.05; done"
    words = ("lock", name, "--endpoints", at, "--", "sh", "-c", program)
    with started(*words) as holder, Client(at) as client:
        assert holder.stdout is not None
        assert holder.stdout.readline() == b"in\n"
        with started(*words) as waiting:
            eventually("it waits", lambda: len(client.keys(f"{name}/").entries) == 2)
            waiting.send_signal(number)
            assert waiting.wait(30) == 128 + number
        assert len(client.keys(f"{name}/").entries) == 1
        holder.send_signal(number)
        assert holder.wait(30) == 3
        assert client.keys(f"{name}/").entries == ()


def test_the_command_dies_with_a_killed_holder(at: str) -> None:
    """This holds even if the command has only just started."""
    program = "kill -9 $PPID; sleep 60 & echo $$ $!; wait"
    with started("lock", "dies", "--endpoints", at, "--", "sh", "-c", program) as verb:
        assert verb.stdout is not None
        pids = [int(each) for each in verb.stdout.readline().split()]
        eventually("they have ended", lambda: not any(map(is_running, pids)))


def test_who_leads_runs_its_command_until_that_ends(at: str, tmp_path: Path) -> None:
    go = tmp_path / "go"
    os.mkfifo(go)
    program = f"echo $ANCHOR_LOCK_TOKEN; read code < {go}; exit $code"
    words = ("elect", "lead", "--ttl", "2s", "--value", "ann", "--endpoints", at, "--")
    with started(*words, "sh", "-c", program) as verb, Client(at) as client:
        assert verb.stdout is not None
        first = int(verb.stdout.readline())
        leader = client.election("lead").leader()
        assert leader is not None
        assert (leader.value, leader.token) == (b"ann", first)
        client.delete_prefix("lead/")
        assert verb.stdout.readline() == b"anchor: elect lead: lock lost; terminating the command\n"
        assert int(verb.stdout.readline()) > first
        go.write_text("4\n")
        assert verb.wait(30) == 4
        assert client.election("lead").leader() is None
