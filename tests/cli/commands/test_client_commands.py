"""Client subcommands as processes: output, exit codes and error lines."""

from __future__ import annotations

import json
import os
import pkgutil
import pty
import socket
import subprocess
from importlib import import_module
from pathlib import Path

import pytest

from anchor.cli import commands
from anchor.cli.commands import dispatch
from anchor.cli.commands.backups import snapshot
from anchor.cli.commands.backups.snapshot import RunSnapshot
from anchor.cli.parse import subcommands
from anchor.cli.parse.actions import RunSubcommand
from anchor.cli.terminal import errors
from anchor.cli.terminal.output import table
from anchor.conventions.addresses import join_address
from tests.support.cli.processes import COMMAND, environment, on_terminal, run
from tests.support.client.fakes import (
    Act,
    FakeCluster,
    FakeNode,
    ReceivedRequest,
    Reply,
    json_reply,
    problem,
)

pytestmark = pytest.mark.system

TIMEOUT = "--timeout=2s"  # It must expire, but only after a fake node has responded.

STATUS = {
    "node_id": "n1", "role": "leader", "leader_id": "n1", "term": 3, "commit_index": 9,
    "applied_index": 9, "last_log_index": 9, "version": "0.1.0",
    "peers": [{"id": "n2", "role": "follower", "connected": True, "match_index": 7}],
    "replication_lag": {"n2": 2},
}  # fmt: skip
LEADERLESS = json_reply({**STATUS, "leader_id": None, "role": "follower", "replication_lag": {}})


def test_put_get_and_del_preserve_bytes() -> None:
    with FakeNode() as node:
        flags = ("--endpoints", node.endpoint)
        assert run("put", "k", "värld", *flags).stdout == b"OK\n"
        assert run("get", "k", *flags).stdout == "värld".encode()
        for arguments in (("put", "k"), ("put", "k", "-")):
            assert run(*arguments, *flags, stdin=b"\x00\r\n\xff").returncode == 0
            assert run("get", "k", *flags).stdout == b"\x00\r\n\xff"
        assert run("put", "k", "", *flags).returncode == 0
        assert run("get", "k", *flags).stdout == b""
        assert run("del", "k", *flags).stdout == b"OK\n"
        missing = run("get", "k", *flags)
        assert (missing.returncode, missing.stdout) == (3, b"")
        assert missing.stderr == b"anchor: get k: not found\n"


def test_ls_prints_the_keys_of_all_pages() -> None:
    entry = {"key_encoding": "utf-8", "mod_index": 1, "version": 1, "size_bytes": 1}
    pages = [
        json_reply({"entries": [{**entry, "key": "ä"}], "next": "ä", "next_encoding": "utf-8"}),
        json_reply({"entries": [{**entry, "key": "b"}], "next": None, "next_encoding": None}),
    ]
    with FakeNode([pages[0], *pages]) as node:  # the fast path leaves a second page to the client
        assert run("ls", "x/", "--endpoints", node.endpoint).stdout == "ä\nb\n".encode()
    assert [seen.target for seen in node.seen[1:]] == [
        "/kv?prefix=x%2F", "/kv?prefix=x%2F&after=%C3%A4",
    ]  # fmt: skip


def test_keys_and_values_need_not_be_utf8() -> None:
    with FakeNode() as node:
        flags = ("--endpoints", node.endpoint)
        assert run("put", b"\xff/k", b"\xfe", *flags).returncode == 0
        assert node.store == {"/kv/%FF/k": b"\xfe"}
        assert run("get", b"\xff/k", *flags).stdout == b"\xfe"
        missing = run("get", b"\xff\r\nforged", *flags)
        assert missing.stderr == b"anchor: get \\xff\\r\\nforged: not found\n"


def test_get_appends_a_newline_only_on_a_terminal(tmp_path: Path) -> None:
    with FakeNode(Reply(200, b"value")) as node:
        assert on_terminal(node.endpoint, tmp_path, "get", "k") == (0, "value\r\n")


def test_endpoints_variable_is_used_and_a_misspelled_one_warns() -> None:
    with FakeNode() as node:
        result = run("put", "k", "v", ANCHOR_ENDPOINTS=node.endpoint, ANCHOR_ENPOINTS="x")
        assert result.returncode == 0
        assert result.stderr == (
            b"anchor: warning: ANCHOR_ENPOINTS: unknown variable, ignored; "
            b"did you mean ANCHOR_ENDPOINTS?\n"
        )


@pytest.mark.parametrize(
    ("reply", "code", "message"),
    [
        (problem(503, "no_leader", retryable=True), 5, b"no leader: why"),
        (problem(504, "commit_unknown"), 1, b"outcome unknown: why; check the key before retrying"),
        (problem(413, "value_too_large"), 1, b"rejected: value_too_large: why"),
        (Act.CLOSE, 1, b"outcome unknown: "),
    ],
)
def test_failed_put_prints_one_line_and_sets_the_exit_code(
    reply: Reply | Act, code: int, message: bytes
) -> None:
    with FakeNode(reply) as node:
        result = run("put", "k", "v", "--allow-plain", "--endpoints", node.endpoint, TIMEOUT)
    assert result.returncode == code
    assert result.stdout == b""
    assert result.stderr.startswith(b"anchor: put k: " + message)
    assert result.stderr.count(b"\n") == 1


def test_unreachable_endpoint_exits_with_7() -> None:
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        endpoint = f"127.0.0.1:{bound.getsockname()[1]}"
        result = run("get", "k", "--endpoints", endpoint, "--timeout", "100ms")
        assert result.returncode == 7
        message = f"anchor: get k: unreachable: {endpoint}: connection refused\n"
        assert result.stderr.decode() == message
        result = run("status", "--endpoints", endpoint)
        assert result.returncode == 7
        assert b"connection refused" in result.stdout


@pytest.mark.parametrize(
    "subcommand", ["get", "status", "ready", "members", "leader", "snapshot save"]
)
def test_unreachable_default_endpoint_suggests_the_endpoints_flag(
    subcommand: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        unreachable = (f"127.0.0.1:{bound.getsockname()[1]}",)
        monkeypatch.setattr(errors, "DEFAULT_ENDPOINTS", unreachable)
        plan = RunSubcommand(
            subcommand, ("k",) if subcommand == "get" else (), unreachable, connect_timeout_ms=10
        )
        if subcommand == "snapshot save":
            assert snapshot.run(RunSnapshot("save", tmp_path / "f", source=plan)) == 7
        else:
            assert dispatch.run(plan) == 7
    (line,) = capsys.readouterr().err.splitlines()
    assert "connection refused; specify your nodes with --endpoints HOST:PORT,… or ANCHOR_" in line


def test_ready_waits_for_all_nodes_and_names_the_one_that_is_not_ready() -> None:
    requests: list[ReceivedRequest] = []

    def ready_on_third_request(seen: ReceivedRequest) -> Reply:
        requests.append(seen)
        return problem(503, "not_ready", retryable=True) if len(requests) < 3 else Reply()

    with FakeNode(Reply()) as one, FakeNode(ready_on_third_request) as other:
        flags = ("--endpoints", f"{one.endpoint},{other.endpoint}")
        early = run("ready", *flags)
        assert (early.returncode, early.stdout) == (1, b"")
        assert early.stderr.decode() == f"anchor: ready: {other.endpoint}: not_ready: why\n"
        late = run("ready", "--wait", "30s", *flags)
        assert (late.returncode, late.stdout, late.stderr) == (0, b"OK\n", b"")
    assert {seen.target for seen in requests} == {"/readyz"}


@pytest.mark.parametrize("host", ["127.0.0.1", "::1"])
def test_ready_names_the_host_flag_if_an_ipv6_address_refuses(host: str) -> None:
    with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as closed:
        closed.bind((host, 0))
        result = run("ready", "--endpoints", join_address(host, closed.getsockname()[1]))
    assert b"connection refused" in result.stderr
    assert (b"--host ::" in result.stderr) == (":" in host)


def test_config_file_supplies_the_endpoint_unless_endpoints_is_given(tmp_path: Path) -> None:
    with FakeNode() as node, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        host, port = node.endpoint.split(":")
        file = tmp_path / "anchor.toml"
        file.write_text(f'id = "n1"\nhost = "{host}"\nhttp-port = {port}\n')
        assert run("put", "k", "v", "--config", str(file)).returncode == 0
        file.write_text(f'host = "127.0.0.1"\nhttp-port = {closed.getsockname()[1]}\n')
        assert run("get", "k", "--config", str(file)).returncode == 7
        flags = ("--endpoints", node.endpoint)
        assert run("get", "k", "--config", str(file), *flags).stdout == b"v"


def test_read_timeout_without_a_leader_exits_with_5() -> None:
    """The node is waiting for a leader, so it is not unreachable."""

    def script(seen: ReceivedRequest) -> Reply | Act:
        return LEADERLESS if seen.target in {"/status", "/members"} else Act.HANG

    with FakeNode(script) as node:
        result = run("get", "k", "--endpoints", node.endpoint, TIMEOUT)
    assert result.returncode == 5
    message = f"anchor: get k: no leader: {node.endpoint} did not respond in time\n"
    assert result.stderr.decode() == message


def test_non_http_endpoint_gets_a_hint_about_the_peer_port() -> None:
    with FakeNode(Act.GARBAGE) as node:
        result = run("get", "k", "--endpoints", node.endpoint, TIMEOUT)
    assert result.returncode == 7
    assert result.stderr.decode() == (
        f"anchor: get k: unreachable: {node.endpoint} is not an HTTP server; "
        "is that its peer port (--port)? The HTTP port is usually 1000 higher\n"
    )


def test_plain_text_error_response_is_shown() -> None:
    """A node's peer port responds to HTTP requests with one."""
    headers = {"Content-Type": "text/plain"}
    with FakeNode(Reply(400, b"clients have a port of their own\n", headers)) as node:
        result = run("get", "k", "--endpoints", node.endpoint)
    assert result.returncode == 1
    assert result.stderr == b"anchor: get k: rejected: http_400: clients have a port of their own\n"


def test_long_error_detail_is_not_truncated() -> None:
    """The hint comes last."""
    detail = "it is odd; " * 60 + "start this node once with --replace"
    with FakeNode(problem(503, "removed", detail=detail)) as node:
        result = run("put", "k", "v", "--endpoints", node.endpoint, TIMEOUT)
    assert result.stderr.decode() == f"anchor: put k: rejected: removed: {detail}\n"


def test_usage_errors_are_all_reported_and_exit_with_2() -> None:
    result = run("get", "--endpoints", "x", "--timeout", "y")
    assert result.returncode == 2
    assert result.stderr.count(b"anchor: ") == 3


def test_put_from_a_terminal_requires_a_value() -> None:
    """Silently waiting for input would look like a hang."""
    terminal, child_end = pty.openpty()
    try:
        result = subprocess.run(
            [*COMMAND, "put", "k"],
            stdin=child_end,
            capture_output=True,
            env=environment(),
            check=False,
            timeout=60,
        )
    finally:
        os.close(terminal)
        os.close(child_end)
    assert result.returncode == 2
    assert b"missing VALUE" in result.stderr


def test_oversized_value_from_stdin_is_not_sent() -> None:
    with FakeNode() as node:
        result = run("put", "k", "--endpoints", node.endpoint, stdin=b"x" * ((3 << 20) + 1))
        assert (result.returncode, node.seen) == (1, [])


def test_closed_output_pipe_causes_no_traceback() -> None:
    """As in ``get k | head -c 1``."""
    with FakeNode(Reply(200, b"x" * (1 << 20))) as node:
        process = subprocess.Popen(
            [*COMMAND, "get", "k", "--endpoints", node.endpoint],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env=environment(),
        )
        assert process.stdout is not None
        process.stdout.close()
        _, message = process.communicate(timeout=60)
    assert (process.returncode, message) == (1, b"")


# --------------------------------------------------------------------- status and members


def test_status_prints_a_row_per_endpoint_including_unreachable_ones() -> None:
    with FakeNode(lambda _: json_reply(STATUS)) as node, socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        dead = f"127.0.0.1:{bound.getsockname()[1]}"
        result = run("status", "--endpoints", f"{node.endpoint},{dead}")
        heading, alive, missing = result.stdout.decode().splitlines()
    assert heading.split()[:3] == ["ENDPOINT", "NODE", "ROLE"]
    assert alive.split() == [node.endpoint, "n1", "leader", "n1", "3", "9", "9", "2", "0.1.0"]
    assert missing.split(maxsplit=1) == [dead, "connection refused"]
    assert result.returncode == 7


def test_status_without_a_leader_exits_with_5() -> None:
    with FakeNode(lambda _: LEADERLESS) as node:
        result = run("status", "--endpoints", node.endpoint)
    assert result.returncode == 5
    assert result.stdout.decode().splitlines()[1].split()[2:4] == ["follower", "-"]


def test_status_reports_a_node_in_the_wrong_cluster() -> None:
    """That node's leadership does not count."""
    alone = json_reply({**STATUS, "wrong_cluster": "n2 misses it", "peers": []})
    with FakeNode(lambda _: alone) as node:
        result = run("status", "--endpoints", node.endpoint)
    assert result.returncode == 5
    assert result.stderr.decode() == f"anchor: status: {node.endpoint}: n2 misses it\n"


def test_status_json_maps_endpoints_to_their_responses() -> None:
    with (
        FakeNode(lambda _: json_reply(STATUS)) as node,
        FakeNode(lambda _: Reply(200, b"?")) as other,
    ):
        result = run("status", "--json", "--endpoints", f"{node.endpoint},{other.endpoint}")
        output = json.loads(result.stdout)
    assert output[node.endpoint] == STATUS
    assert "not_anchor" in output[other.endpoint]["error"]
    assert result.returncode == 1


def test_members_shows_replication_progress_and_omits_empty_columns() -> None:
    with FakeNode(lambda _: json_reply(STATUS)) as node:
        flags = ("--endpoints", node.endpoint)
        lines = run("members", *flags).stdout.decode().splitlines()
        output = json.loads(run("members", "--json", *flags).stdout)
    assert [line.split() for line in lines] == [
        ["ID", "ROLE", "CONNECTED", "MATCH", "LAG"],
        ["n1", "leader", "yes", "9", "-"],
        ["n2", "follower", "yes", "7", "2"],
    ]
    assert [member["id"] for member in output] == ["n1", "n2"]


def test_members_without_a_leader_prints_the_last_known_list_and_exits_with_5() -> None:
    with FakeNode(lambda _: LEADERLESS) as node:
        for more in ((), ("--json",)):
            result = run("members", *more, "--endpoints", node.endpoint)
            assert result.returncode == 5
            assert b"n2" in result.stdout
            assert result.stderr == (
                b"anchor: members: no leader: this is one node's last known member list\n"
            )


# --------------------------------------------------------------------- membership changes

LEADER = {"leader_id": "n2", "http_address": "h:8002", "term": 4}


@pytest.mark.parametrize(
    ("arguments", "target", "body"),
    [
        (("member", "add", "n4", "h:7004"), "/join", {"id": "n4", "addr": "h:7004", "voter": True}),
        (
            ("member", "add", "n4", "h:7004", "--learner"),
            "/join",
            {"id": "n4", "addr": "h:7004", "voter": False},
        ),
        (("member", "remove", "n1"), "/remove", {"id": "n1"}),
        (("member", "promote", "n4"), "/members/n4/promote", {}),
    ],
)
def test_membership_change_sends_its_request_and_prints_ok(
    arguments: tuple[str, ...], target: str, body: dict[str, object]
) -> None:
    with FakeNode(Reply()) as node:
        result = run(*arguments, "--endpoints", node.endpoint)
        (seen,) = node.seen
    assert (result.returncode, result.stdout, result.stderr) == (0, b"OK\n", b"")
    assert (seen.method, seen.target, json.loads(seen.body)) == ("POST", target, body)


@pytest.mark.parametrize(
    ("reply", "code", "message"),
    [
        (problem(404, "not_a_member"), 3, b"rejected: not_a_member: why"),
        (problem(409, "quorum_would_be_lost"), 1, b"rejected: quorum_would_be_lost: why"),
        (problem(503, "no_leader", retryable=True), 5, b"no leader: why"),
        (Act.CLOSE, 1, b"check the members before retrying"),
    ],
)
def test_failed_membership_change_sets_the_exit_code(
    reply: Reply, code: int, message: bytes
) -> None:
    with FakeNode(reply) as node:
        result = run("member", "promote", "n4", "--endpoints", node.endpoint, TIMEOUT)
    assert (result.returncode, result.stdout) == (code, b"")
    assert message in result.stderr


def test_members_shows_the_version_of_each_reachable_member() -> None:
    cluster = FakeCluster()
    with FakeNode(cluster=cluster) as one, FakeNode(cluster=cluster, node_id="n2"):
        cluster.versions = {"n1": "0.1.0", "n2": "0.2.0"}
        lines = run("members", "--endpoints", one.endpoint).stdout.decode().splitlines()
    assert [line.split()[-1] for line in lines] == ["VERSION", "0.1.0", "0.2.0"]


def test_removing_an_unknown_member_warns_but_succeeds() -> None:
    """The warning catches typos, and the exit code lets scripts retry."""
    with FakeNode() as node:
        replies = {"/remove": Reply(), "/members": json_reply({"members": []})}
        node.script = lambda seen: replies.get(seen.target, Act.SERVE)
        result = run("member", "remove", "n11", "--endpoints", node.endpoint)
        known = run("member", "remove", "n1", "--endpoints", node.endpoint)
    assert (result.returncode, result.stdout) == (0, b"OK\n")
    assert result.stderr == (
        b"anchor: member remove n11: no such member, so nothing was removed; the members are n1\n"
    )
    assert (known.returncode, known.stderr) == (0, b"")


def test_leader_is_shown_and_transferred() -> None:
    with FakeNode(json_reply(LEADER)) as node:
        flags = ("--endpoints", node.endpoint)
        lines = run("leader", *flags).stdout.decode().splitlines()
        assert [line.split() for line in lines] == [
            ["LEADER", "HTTP", "TERM"],
            ["n2", "h:8002", "4"],
        ]
        assert json.loads(run("leader", "--json", *flags).stdout) == LEADER
        assert run("leader", "transfer", "n2", *flags).returncode == 0
        assert run("leader", "transfer", *flags).stdout.decode().splitlines() == lines
        requests = [(seen.method, seen.target, seen.body) for seen in node.seen]
    assert requests[2:] == [("POST", "/leader", b'{"id": "n2"}'), ("POST", "/leader", b"{}")]
    with FakeNode(problem(503, "no_leader", retryable=True)) as node:
        result = run("leader", "--endpoints", node.endpoint, TIMEOUT)
    assert result.returncode == 5


def test_table_escapes_control_characters() -> None:
    text = table(("A", "B"), [("x\ny", "\x1b[2J"), ("z", None)])
    assert text == "A     B\nx\\ny  \\x1b[2J\nz     -\n"
    assert table(("A", "B"), []) == "A  B\n"


def test_every_subcommand_handler_can_be_loaded() -> None:
    for name in subcommands.SUBCOMMANDS:
        handler = subcommands.load(name).run
        assert callable(handler.run if isinstance(handler, subcommands.WithoutClient) else handler)


def test_the_table_lists_every_declared_subcommand_with_its_module() -> None:
    prefix = f"{commands.__name__}."
    declared = {
        name: module.name.removeprefix(prefix)
        for module in pkgutil.walk_packages(commands.__path__, prefix)
        for name in getattr(import_module(module.name), "SUBCOMMANDS", ())
    }
    assert declared == {name: entry.module for name, entry in subcommands.ALL_SUBCOMMANDS.items()}
