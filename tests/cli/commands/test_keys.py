"""Client subcommands as processes: output, exit codes and error lines."""

from __future__ import annotations

import json
import os
import pty
import socket
import subprocess
from typing import TYPE_CHECKING

import pytest

from anchor.cli import errors
from anchor.cli.commands import dispatch, snapshot
from anchor.cli.output import table
from anchor.cli.parse import RunSnapshot, RunSubcommand
from tests.cli.processes import COMMAND, environment, run
from tests.client.fakes import Act, FakeCluster, FakeNode, Reply, Seen, json_reply, problem

if TYPE_CHECKING:
    from pathlib import Path

STATUS = {
    "node_id": "n1", "role": "leader", "leader_id": "n1", "term": 3, "commit_index": 9,
    "applied_index": 9, "last_log_index": 9, "version": "0.1.0",
    "peers": [{"id": "n2", "role": "follower", "connected": True, "match_index": 7}],
    "replication_lag": {"n2": 2},
}  # fmt: skip
LEADERLESS = json_reply({**STATUS, "leader_id": None, "role": "follower", "replication_lag": {}})


def test_put_get_and_del_work_on_bytes() -> None:
    with FakeNode() as node:
        at = ("--endpoints", node.endpoint)
        assert run("put", "k", "värld", *at).stdout == b"OK\n"
        assert run("get", "k", *at).stdout == "värld".encode()
        for arguments in (("put", "k"), ("put", "k", "-")):
            assert run(*arguments, *at, stdin=b"\x00\r\n\xff").returncode == 0
            assert run("get", "k", *at).stdout == b"\x00\r\n\xff"
        assert run("put", "k", "", *at).returncode == 0
        assert run("get", "k", *at).stdout == b""
        assert run("del", "k", *at).stdout == b"OK\n"
        missing = run("get", "k", *at)
        assert (missing.returncode, missing.stdout) == (3, b"")
        assert missing.stderr == b"anchor: get k: not found\n"


def test_ls_prints_all_keys_of_all_pages() -> None:
    entry = {"key_encoding": "utf-8", "mod_index": 1, "version": 1, "size_bytes": 1}
    pages = [
        json_reply({"entries": [{**entry, "key": "ä"}], "next": "ä", "next_encoding": "utf-8"}),
        json_reply({"entries": [{**entry, "key": "b"}], "next": None, "next_encoding": None}),
    ]
    with FakeNode(pages) as node:
        assert run("ls", "x/", "--endpoints", node.endpoint).stdout == "ä\nb\n".encode()
    assert [seen.target for seen in node.seen] == [
        "/kv?prefix=x%2F&limit=1000", "/kv?prefix=x%2F&after=%C3%A4&limit=1000",
    ]  # fmt: skip


def test_keys_and_values_may_be_any_bytes_an_argument_can_hold() -> None:
    with FakeNode() as node:
        at = ("--endpoints", node.endpoint)
        assert run("put", b"\xff/k", b"\xfe", *at).returncode == 0
        assert node.store == {"/kv/%FF/k": b"\xfe"}
        assert run("get", b"\xff/k", *at).stdout == b"\xfe"
        gone = run("get", b"\xff\r\nforged", *at)
        assert gone.stderr == b"anchor: get \\xff\\r\\nforged: not found\n"


def test_get_ends_with_a_newline_on_a_terminal_only() -> None:
    with FakeNode(Reply(200, b"value")) as node:
        terminal, end = pty.openpty()
        try:
            subprocess.run(
                [*COMMAND, "get", "k", "--endpoints", node.endpoint],
                stdout=end,
                env=environment(),
                check=True,
                timeout=60,
            )
            assert os.read(terminal, 100) == b"value\r\n"
        finally:
            os.close(terminal)
            os.close(end)


def test_endpoints_come_from_the_environment_too() -> None:
    with FakeNode() as node:
        done = run("put", "k", "v", ANCHOR_ENDPOINTS=node.endpoint, ANCHOR_ENPOINTS="x")
        assert done.returncode == 0
        assert done.stderr == (
            b"anchor: warning: ANCHOR_ENPOINTS: unknown variable, ignored; "
            b"did you mean ANCHOR_ENDPOINTS?\n"
        )


@pytest.mark.parametrize(
    ("reply", "code", "said"),
    [
        (problem(503, "no_leader", retryable=True), 5, b"no leader: why"),
        (problem(504, "commit_unknown"), 1, b"outcome unknown: why; check the key before retrying"),
        (problem(413, "value_too_large"), 1, b"rejected: value_too_large: why"),
        (Act.CLOSE, 1, b"outcome unknown: "),
    ],
)
def test_what_went_wrong_is_one_line_and_an_exit_code(
    reply: Reply | Act, code: int, said: bytes
) -> None:
    with FakeNode(reply) as node:
        done = run("put", "k", "v", "--endpoints", node.endpoint, "--timeout", "1s")
    assert done.returncode == code
    assert done.stdout == b""
    assert done.stderr.startswith(b"anchor: put k: " + said)
    assert done.stderr.count(b"\n") == 1


def test_nobody_there_is_exit_code_7() -> None:
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        endpoint = f"127.0.0.1:{bound.getsockname()[1]}"
        done = run("get", "k", "--endpoints", endpoint, "--timeout", "100ms")
        assert done.returncode == 7
        said = f"anchor: get k: unreachable: {endpoint}: connection refused\n"
        assert done.stderr.decode() == said
        done = run("status", "--endpoints", endpoint)
        assert done.returncode == 7
        assert b"connection refused" in done.stdout


@pytest.mark.parametrize("verb", ["get", "status", "ready", "members", "leader", "snapshot save"])
def test_nobody_at_the_default_endpoint_names_the_way_to_another(
    verb: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        nobody = (f"127.0.0.1:{bound.getsockname()[1]}",)
        monkeypatch.setattr(errors, "DEFAULT_ENDPOINTS", nobody)
        asked = RunSubcommand(verb, ("k",) if verb == "get" else (), nobody, connect_timeout_ms=10)
        if verb == "snapshot save":
            assert snapshot.run(RunSnapshot("save", tmp_path / "f", source=asked)) == 7
        else:
            assert dispatch.run(asked) == 7
    (line,) = capsys.readouterr().err.splitlines()
    assert "connection refused; specify your nodes with --endpoints HOST:PORT,… or ANCHOR_" in line


def test_ready_waits_until_all_nodes_are() -> None:
    asked: list[Seen] = []

    def soon(seen: Seen) -> Reply:
        asked.append(seen)
        return problem(503, "not_ready", retryable=True) if len(asked) < 3 else Reply()

    with FakeNode(Reply()) as one, FakeNode(soon) as other:
        at = ("--endpoints", f"{one.endpoint},{other.endpoint}")
        early = run("ready", *at)
        assert (early.returncode, early.stdout) == (1, b"")
        assert early.stderr.decode() == f"anchor: ready: {other.endpoint}: not_ready: why\n"
        late = run("ready", "--wait", "30s", *at)
        assert (late.returncode, late.stdout, late.stderr) == (0, b"OK\n", b"")
    assert {seen.target for seen in asked} == {"/readyz"}


def test_a_verb_finds_a_node_by_its_file(tmp_path: Path) -> None:
    with FakeNode() as node, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        host, port = node.endpoint.split(":")
        file = tmp_path / "anchor.toml"
        file.write_text(f'id = "n1"\nhost = "{host}"\nhttp-port = {port}\n')
        assert run("put", "k", "v", "--config", str(file)).returncode == 0
        file.write_text(f'host = "127.0.0.1"\nhttp-port = {closed.getsockname()[1]}\n')
        assert run("get", "k", "--config", str(file)).returncode == 7
        at = ("--endpoints", node.endpoint)
        assert run("get", "k", "--config", str(file), *at).stdout == b"v"


def test_a_read_that_ran_out_of_time_for_want_of_a_leader_is_exit_code_5() -> None:
    """The node is waiting for a leader, so it is not unreachable."""

    def script(seen: Seen) -> Reply | Act:
        return LEADERLESS if seen.target == "/status" else Act.HANG

    with FakeNode(script) as node:
        done = run("get", "k", "--endpoints", node.endpoint, "--timeout", "300ms")
    assert done.returncode == 5
    said = f"anchor: get k: no leader: {node.endpoint} did not respond in time\n"
    assert done.stderr.decode() == said


def test_the_port_for_nodes_is_told_from_the_one_for_clients() -> None:
    with FakeNode(Act.GARBAGE) as node:
        done = run("get", "k", "--endpoints", node.endpoint, "--timeout", "300ms")
    assert done.returncode == 7
    assert done.stderr.decode() == (
        f"anchor: get k: unreachable: {node.endpoint} is not an HTTP server; "
        "is that its peer port (--port)? The HTTP port is usually 1000 higher\n"
    )


def test_a_sentence_for_people_is_passed_on() -> None:
    """A node's peer port responds to HTTP requests with one."""
    headers = {"Content-Type": "text/plain"}
    with FakeNode(Reply(400, b"clients have a port of their own\n", headers)) as node:
        done = run("get", "k", "--endpoints", node.endpoint)
    assert done.returncode == 1
    assert done.stderr == b"anchor: get k: rejected: http_400: clients have a port of their own\n"


def test_what_a_node_says_is_not_cut() -> None:
    """The hint comes last."""
    detail = "it is odd; " * 60 + "start this node once with --replace"
    with FakeNode(problem(503, "removed", detail=detail)) as node:
        done = run("put", "k", "v", "--endpoints", node.endpoint, "--timeout", "300ms")
    assert done.stderr.decode() == f"anchor: put k: rejected: removed: {detail}\n"


def test_usage_mistakes_are_exit_code_2() -> None:
    done = run("get", "--endpoints", "x", "--timeout", "y")
    assert done.returncode == 2
    assert done.stderr.count(b"anchor: ") == 3


def test_put_from_a_terminal_wants_a_value() -> None:
    """Silently waiting for input would look like a hang."""
    terminal, end = pty.openpty()
    try:
        done = subprocess.run(
            [*COMMAND, "put", "k"],
            stdin=end,
            capture_output=True,
            env=environment(),
            check=False,
            timeout=60,
        )
    finally:
        os.close(terminal)
        os.close(end)
    assert done.returncode == 2
    assert b"missing VALUE" in done.stderr


def test_a_value_too_large_for_any_node_is_not_sent() -> None:
    with FakeNode() as node:
        done = run("put", "k", "--endpoints", node.endpoint, stdin=b"x" * ((3 << 20) + 1))
        assert (done.returncode, node.seen) == (1, [])


def test_a_reader_that_goes_away_is_no_traceback() -> None:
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
        _, said = process.communicate(timeout=60)
    assert (process.returncode, said) == (1, b"")


# --------------------------------------------------------------------- status and members


def test_status_is_a_row_for_each_endpoint() -> None:
    with FakeNode(lambda _: json_reply(STATUS)) as node, socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        dead = f"127.0.0.1:{bound.getsockname()[1]}"
        done = run("status", "--endpoints", f"{node.endpoint},{dead}")
        heading, alive, missing = done.stdout.decode().splitlines()
    assert heading.split()[:3] == ["ENDPOINT", "NODE", "ROLE"]
    assert alive.split() == [node.endpoint, "n1", "leader", "n1", "3", "9", "9", "2", "0.1.0"]
    assert missing.split(maxsplit=1) == [dead, "connection refused"]
    assert done.returncode == 7


def test_status_without_a_leader_is_exit_code_5() -> None:
    with FakeNode(lambda _: LEADERLESS) as node:
        done = run("status", "--endpoints", node.endpoint)
    assert done.returncode == 5
    assert done.stdout.decode().splitlines()[1].split()[2:4] == ["follower", "-"]


def test_status_says_who_is_in_the_wrong_cluster() -> None:
    """That node's leadership does not count."""
    alone = json_reply({**STATUS, "wrong_cluster": "n2 misses it", "peers": []})
    with FakeNode(lambda _: alone) as node:
        done = run("status", "--endpoints", node.endpoint)
    assert done.returncode == 5
    assert done.stderr.decode() == f"anchor: status: {node.endpoint}: n2 misses it\n"


def test_status_as_json_is_what_the_nodes_said() -> None:
    with (
        FakeNode(lambda _: json_reply(STATUS)) as node,
        FakeNode(lambda _: Reply(200, b"?")) as other,
    ):
        done = run("status", "--json", "--endpoints", f"{node.endpoint},{other.endpoint}")
        told = json.loads(done.stdout)
    assert told[node.endpoint] == STATUS
    assert "not_anchor" in told[other.endpoint]["error"]
    assert done.returncode == 1


def test_members_are_listed_with_how_far_they_are() -> None:
    with FakeNode(lambda _: json_reply(STATUS)) as node:
        at = ("--endpoints", node.endpoint)
        lines = run("members", *at).stdout.decode().splitlines()
        told = json.loads(run("members", "--json", *at).stdout)
    assert [line.split() for line in lines] == [
        ["ID", "ROLE", "CONNECTED", "MATCH", "LAG"],
        ["n1", "leader", "yes", "9", "-"],
        ["n2", "follower", "yes", "7", "2"],
    ]
    assert [member["id"] for member in told] == ["n1", "n2"]


def test_members_without_a_leader_are_listed_with_exit_code_5() -> None:
    with FakeNode(lambda _: LEADERLESS) as node:
        for more in ((), ("--json",)):
            done = run("members", *more, "--endpoints", node.endpoint)
            assert done.returncode == 5
            assert b"n2" in done.stdout
            assert done.stderr == (
                b"anchor: members: no leader: this is one node's last known member list\n"
            )


# --------------------------------------------------------------------- membership changes

LEADER = {"leader_id": "n2", "http_address": "h:8002", "term": 4}


@pytest.mark.parametrize(
    ("words", "target", "body"),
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
def test_a_change_of_the_members_is_asked_for_and_said_to_be_done(
    words: tuple[str, ...], target: str, body: dict[str, object]
) -> None:
    with FakeNode(Reply()) as node:
        done = run(*words, "--endpoints", node.endpoint)
        (seen,) = node.seen
    assert (done.returncode, done.stdout, done.stderr) == (0, b"OK\n", b"")
    assert (seen.method, seen.target, json.loads(seen.body)) == ("POST", target, body)


@pytest.mark.parametrize(
    ("reply", "code", "said"),
    [
        (problem(404, "not_a_member"), 3, b"rejected: not_a_member: why"),
        (problem(409, "quorum_would_be_lost"), 1, b"rejected: quorum_would_be_lost: why"),
        (problem(503, "no_leader", retryable=True), 5, b"no leader: why"),
        (Act.CLOSE, 1, b"check the members before retrying"),
    ],
)
def test_a_change_that_is_refused_is_an_exit_code(reply: Reply, code: int, said: bytes) -> None:
    with FakeNode(reply) as node:
        done = run("member", "promote", "n4", "--endpoints", node.endpoint, "--timeout", "500ms")
    assert (done.returncode, done.stdout) == (code, b"")
    assert said in done.stderr


def test_the_members_are_listed_with_their_versions() -> None:
    cluster = FakeCluster()
    with FakeNode(cluster=cluster) as one, FakeNode(cluster=cluster, node_id="n2"):
        cluster.versions = {"n1": "0.1.0", "n2": "0.2.0"}
        lines = run("members", "--endpoints", one.endpoint).stdout.decode().splitlines()
    assert [line.split()[-1] for line in lines] == ["VERSION", "0.1.0", "0.2.0"]


def test_removing_nobody_says_so() -> None:
    """The warning catches typos, and the exit code lets scripts retry."""
    with FakeNode() as node:
        node.script = lambda seen: Reply() if seen.target == "/remove" else Act.SERVE
        done = run("member", "remove", "n11", "--endpoints", node.endpoint)
        known = run("member", "remove", "n1", "--endpoints", node.endpoint)
    assert (done.returncode, done.stdout) == (0, b"OK\n")
    assert done.stderr == (b"anchor: member remove n11: no such member; the members are n1\n")
    assert (known.returncode, known.stderr) == (0, b"")


def test_the_leader_is_shown_and_changed() -> None:
    with FakeNode(json_reply(LEADER)) as node:
        at = ("--endpoints", node.endpoint)
        lines = run("leader", *at).stdout.decode().splitlines()
        assert [line.split() for line in lines] == [
            ["LEADER", "HTTP", "TERM"],
            ["n2", "h:8002", "4"],
        ]
        assert json.loads(run("leader", "--json", *at).stdout) == LEADER
        assert run("leader", "transfer", "n2", *at).returncode == 0
        assert run("leader", "transfer", *at).stdout.decode().splitlines() == lines
        asked = [(seen.method, seen.target, seen.body) for seen in node.seen]
    assert asked[2:] == [("POST", "/leader", b'{"id": "n2"}'), ("POST", "/leader", b"{}")]
    with FakeNode(problem(503, "no_leader", retryable=True)) as node:
        done = run("leader", "--endpoints", node.endpoint, "--timeout", "300ms")
    assert done.returncode == 5


def test_a_table_cannot_be_forged_by_what_a_server_says() -> None:
    text = table(("A", "B"), [("x\ny", "\x1b[2J"), ("z", None)])
    assert text == "A     B\nx\\ny  \\x1b[2J\nz     -\n"
    assert table(("A", "B"), []) == "A  B\n"


def test_every_verb_that_asks_a_cluster_is_found() -> None:
    for verb in dispatch.HANDLERS:
        assert callable(dispatch.load_handler(verb)), verb
