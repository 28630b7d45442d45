"""``watch``, ``txn``, ``--revision`` and ``del --prefix``."""

from __future__ import annotations

import json
import os
import pty
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import cast

import pytest

from anchor.cli.commands.read_write.watch import PendingChanges
from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import RunSubcommand, UsageErrors
from anchor.client import Change, Client, Compacted, Watch
from tests.support.cli.processes import COMMAND, environment, read_to_end, run
from tests.support.client.fakes import FakeNode, Reply, json_reply
from tests.support.client.replies import NUMBERS, line, put, watch_reply
from tests.support.cluster import forking
from tests.support.cluster.processes import Cluster, running_cluster

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A three-node cluster."""
    with running_cluster(tmp_path_factory.mktemp("cluster"), 3) as running:
        yield running


def test_command_after_double_dash_keeps_its_own_flags() -> None:
    plan = parse_command_line(
        ["watch", "app/", "--prefix", "--", "ls", "--since", "x"], {}, "anchor"
    )
    assert plan == RunSubcommand(
        "watch", ("app/",), switches=frozenset({"--prefix"}), command=("ls", "--since", "x")
    )
    for arguments in (
        ["watch", "--", "ls"],
        ["watch", "k", "--"],
        ["watch", ""],
        ["del", "--prefix", ""],
    ):
        assert isinstance(parse_command_line(arguments, {}, "anchor"), UsageErrors)


def test_get_ls_and_export_pass_the_revision() -> None:
    page = json_reply({"entries": [], "next": None})
    script = [Reply(200, b"old"), page, page, page, Reply(200, b"")]  # with two polls of progress
    with FakeNode(script) as node:
        at = ("--revision", "1000000007", "--endpoints", node.endpoint)
        assert run("get", "k", *at).stdout == b"old"
        assert run("ls", *at).returncode == run("export", *at).returncode == 0
    assert ["revision=1000000007" in seen.target for seen in node.seen] == [True] * 5


def test_watch_prints_json_lines_and_explains_how_to_resume_after_compaction() -> None:
    lines = put(4, "a", more=True) + line(4, type="delete", key="/w==", key_encoding="base64")
    lines += line(7)
    compacted = json_reply({"code": "compacted", "detail": "gone", "oldest_revision": 9}, 410)
    with FakeNode([watch_reply(lines), compacted]) as node:
        result = run("watch", "a", "--since", "3", "--endpoints", node.endpoint)
    assert [json.loads(each) for each in result.stdout.splitlines()] == [
        json.loads(each) for each in lines.splitlines()
    ]
    assert result.returncode == 1
    assert result.stderr.endswith(
        b"were compacted; read the current state and resume with --since 9\n"
    )


def test_watch_prints_escaped_columns_on_a_terminal() -> None:
    unprintable = line(40, type="put", key="a\nb", value="\x1b[1m" + "x" * 300, **NUMBERS)
    compacted = json_reply({"code": "compacted", "detail": "gone", "oldest_revision": 9}, 410)
    with FakeNode(
        [watch_reply(unprintable + line(40) + line(41, type="delete", key="c")), compacted]
    ) as node:
        terminal, child_end = pty.openpty()
        with os.fdopen(terminal, "rb"):
            command = [*COMMAND, "watch", "--prefix", "", "--endpoints", node.endpoint]
            with os.fdopen(child_end, "wb") as output:
                subprocess.run(
                    command, stdout=output, stderr=subprocess.DEVNULL, env=environment(),
                    timeout=60, check=False,
                )  # fmt: skip
            shown = read_to_end(terminal).decode().split("\r\n")
    value = "\\x1b[1m" + "x" * 195 + "…"
    assert shown == [f"40  put     a\\nb  {value}", "41  delete  c", ""]


def test_txn_sends_its_input_unchanged_and_exits_with_4_if_conditions_fail(tmp_path: Path) -> None:
    responses = [json_reply({"succeeded": each, "revision": 1, "results": []}) for each in (1, 0)]
    (tmp_path / "f").write_bytes(b'{"then":[]}')
    with FakeNode(responses) as node:
        at = ("--endpoints", node.endpoint)
        result = run("txn", str(tmp_path / "f"), *at)
        assert (result.returncode, json.loads(result.stdout)["revision"]) == (0, 1)
        assert run("txn", *at, stdin=b'{"then":[]}').returncode == 4
        assert [seen.body for seen in node.seen] == [b'{"then":[]}'] * 2
        result = run("txn", str(tmp_path / "none"), *at)
        assert (result.returncode, result.stderr.count(b"\n")) == (1, 1)


def test_del_prefix_prints_the_count_without_confirmation() -> None:
    with FakeNode(json_reply({"deleted": 3, "next": None})) as node:
        result = run("del", "--prefix", "old/", "--endpoints", node.endpoint)
    assert (result.returncode, result.stdout) == (0, b"3 keys are deleted\n")


# --------------------------------------------------------------------- commands


class FakeWatch:
    """A watch that yields changes to these keys and then ends."""

    def __init__(self, *keys: bytes, revision: int = 1, is_compacted: bool = False) -> None:
        self.revision = revision
        self._keys = keys
        self._is_compacted = is_compacted

    def __iter__(self) -> Iterator[Change]:
        for number, key in enumerate(self._keys, self.revision + 1):
            yield Change(number, key, None)
        if self._is_compacted:
            self._is_compacted = False
            raise Compacted("gone", 9)

    def restart(self) -> None:
        """Restart with no further changes."""
        self.revision, self._keys = 9, ()


def test_changes_during_a_run_trigger_exactly_one_more_run() -> None:
    changes = PendingChanges(cast("Watch", FakeWatch(b"a", b"b", b"a")))
    assert changes.take() == (1, b"")
    changes.collect()
    assert changes.take() == (4, b"a\nb")
    assert not changes._due.is_set()


def test_changed_keys_are_omitted_if_unlistable_or_too_many() -> None:
    for keys in ((b"a", b"\n"), [b"%d" % number + b"x" * 4000 for number in range(20)]):
        changes = PendingChanges(cast("Watch", FakeWatch(*keys)))
        assert changes.take() == (1, b"")
        changes.collect()
        assert changes.take() == (len(keys) + 1, b"")


def test_compaction_restarts_the_watch_and_triggers_a_run() -> None:
    changes = PendingChanges(cast("Watch", FakeWatch(b"a", is_compacted=True)))
    changes.take()
    changes.collect()
    assert changes.take() == (9, b"")


def test_watch_fails_if_the_command_cannot_start(cluster: Cluster) -> None:
    at = ("--endpoints", f"127.0.0.1:{cluster.nodes[0].http_port}")
    result = run("watch", "k", *at, "--", "/no/such/command")
    assert result.returncode == 1
    assert result.stderr == (
        b"anchor: watch k: /no/such/command cannot be started: No such file or directory\n"
    )


def test_a_failed_run_is_reported_and_a_stopped_one_is_not(cluster: Cluster) -> None:
    at = f"127.0.0.1:{cluster.nodes[0].http_port}"
    program = (
        '[ "$ANCHOR_WATCH_CHANGED" ] || exit 3; '
        "echo $ANCHOR_ENDPOINTS $ANCHOR_WATCH_KEY $ANCHOR_WATCH_REVISION; kill $PPID; exec sleep 60"
    )
    command = [*COMMAND, "watch", "job", "--endpoints", at, "--", "sh", "-c", program]
    with (
        forking.Popen(
            command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, env=environment(), text=True
        ) as process,
        Client(at) as client,
    ):
        assert process.stdout is not None
        failure = process.stdout.readline()
        revision = client.put("job", "1").revision
        assert failure.endswith("job: sh exited with 3; it will run again after the next change\n")
        assert process.stdout.read() == f"{at} job {revision}\n"
        assert process.wait(30) == -signal.SIGTERM


def test_watch_continues_after_leader_failover(cluster: Cluster) -> None:
    at = ",".join(f"127.0.0.1:{node.http_port}" for node in cluster.nodes)
    watch_command = [*COMMAND, "watch", "--prefix", "on/", "--endpoints", at]
    shown = ["sh", "-c", "echo $ANCHOR_WATCH_CHANGED."]
    with (
        forking.Popen(
            [*watch_command, "--since", "1"], stdout=subprocess.PIPE, env=environment()
        ) as one,
        forking.Popen(
            [*watch_command, "--", *shown], stdout=subprocess.PIPE, env=environment()
        ) as other,
        Client(at, timeout=20) as client,
    ):
        assert one.stdout is not None
        assert other.stdout is not None
        assert other.stdout.readline() == b".\n"
        for number in range(3):
            client.put(f"on/{number}", "x")
            assert json.loads(one.stdout.readline())["key"] == f"on/{number}"
            assert other.stdout.readline() == f"on/{number}.\n".encode()
            if number == 1:
                leader = cluster.leader()
                leader.kill()
                leader.start()
        one.terminate()
        other.terminate()
    cluster.wait_until_healthy()
