"""``import`` and ``export``: requests, files and messages."""

from __future__ import annotations

import json
import signal
import subprocess
import time
from concurrent.futures import Future
from pathlib import Path

import pytest

from anchor.cli.commands.load_save import exports, imports
from anchor.cli.parse.actions import RunSubcommand
from anchor.client import Client, CommitUnknown, Refused, Unreachable
from anchor.formats import text
from anchor.formats.text import ImportFormatError
from tests.support.cli.processes import COMMAND, environment, run
from tests.support.client.fakes import Act, FakeNode, ReceivedRequest, Reply, json_reply, problem

LINES = b"".join(b'{"key":"%d","value":""}\n' % i for i in range(100, 110))
DONE = json_reply({"lines_done": 3, "deleted": 0})


@pytest.fixture(autouse=True)
def _small_blocks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Use blocks of slightly more than three lines."""
    monkeypatch.setattr(imports, "BLOCK_BYTES", 80)


def bad_line(number: int) -> Reply:
    """Return a node's error response for an invalid line."""
    fields = {"position": f"line {number}", "line": number, "lines_done": number - 1}
    fields |= {"reason": "it is odd", "effect": "partial" if number > 1 else "none"}
    return problem(400, "bad_request", detail=f"line {number}: it is odd", **fields)


def import_file(node: FakeNode, file: Path) -> None:
    """Run ``import`` in this process, without its search for encrypted values."""
    plan = RunSubcommand("import", (str(file),), switches=frozenset({"--allow-plain"}))
    with Client(node.endpoint, timeout=60, sessions=False) as client:
        imports.import_lines(client, plan)


def test_file_is_sent_in_order_in_blocks_of_whole_lines(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "lines"
    file.write_bytes(LINES[:-1])
    with FakeNode(lambda _seen: DONE) as node:
        import_file(node, file)
    assert b"".join(seen.body for seen in node.seen) == LINES
    assert len(node.seen) > 2
    assert all(seen.body.endswith(b"}\n") for seen in node.seen)
    assert {(seen.method, seen.target) for seen in node.seen} == {("POST", "/kv")}
    assert {seen.headers["Content-Type"] for seen in node.seen} == {"application/x-ndjson"}
    assert capsys.readouterr().out == "10 lines are done\n"


def test_rejected_line_is_reported_with_its_line_number_in_the_file(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "lines"
    file.write_bytes(LINES)
    with (
        FakeNode([DONE, bad_line(2)]) as node,
        pytest.raises(Refused, match="line 5: it is odd"),
    ):
        import_file(node, file)
    assert node.seen[0].body.count(b"\n") == 3
    assert "4 lines are done; to resume, skip the first 4" in capsys.readouterr().err


def test_rejected_array_element_is_reported_with_its_position(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """A converted file has no lines to skip, so it must be imported again in full."""
    file = tmp_path / "array"
    file.write_text(json.dumps([json.loads(line) for line in LINES.splitlines()], indent=2))
    with (
        FakeNode([DONE, bad_line(2)]) as node,
        pytest.raises(Refused, match="element 5: it is odd"),
    ):
        import_file(node, file)
    assert node.seen[0].body.count(b"\n") == 3
    (message,) = capsys.readouterr().err.splitlines()
    assert message.endswith(": 4 elements are done; to resume, import the whole file again")


@pytest.mark.system
def test_truncated_file_reports_the_position_and_sends_nothing(tmp_path: Path) -> None:
    file = tmp_path / "array"
    file.write_text('[{"key": "a", "value": "1"},\n {"key": "b", "val')
    with FakeNode(DONE) as node:
        result = run("import", str(file), "--endpoints", node.endpoint)
    assert (result.returncode, node.seen) == (1, [])
    (reason,) = result.stderr.decode().splitlines()
    assert reason.startswith(f"anchor: import: {file}: line 2, character 15: invalid JSON: Unter")
    assert reason.endswith("; nothing was imported")


def test_overlong_line_aborts_the_import(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The file may be larger than memory."""
    monkeypatch.setattr(text, "MAX_LINE_BYTES", 1000)
    file = tmp_path / "lines"
    file.write_bytes(LINES[:75] + bytes(5000))
    with FakeNode(DONE) as node, pytest.raises(ImportFormatError, match=r"line 4: .* longer than"):
        import_file(node, file)
    assert node.seen == []


def test_block_is_resent_after_a_node_reports_that_it_stopped(tmp_path: Path) -> None:
    file = tmp_path / "lines"
    file.write_bytes(LINES[:25])
    with FakeNode([problem(503, "no_leader"), problem(503, "overloaded"), DONE]) as node:
        import_file(node, file)
    assert [seen.body for seen in node.seen] == [LINES[:25]] * 3


@pytest.mark.parametrize("reply", [Act.CLOSE, problem(504, "commit_unknown")])
def test_block_with_an_unknown_outcome_is_not_resent(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], reply: Reply | Act
) -> None:
    """A delayed first copy could overwrite later writes."""
    file = tmp_path / "lines"
    file.write_bytes(LINES)
    with FakeNode([DONE, reply, DONE]) as node, pytest.raises(CommitUnknown):
        import_file(node, file)
    assert len(node.seen) == 2
    assert "3 lines are done, and possibly some of the next 3;" in capsys.readouterr().err


@pytest.mark.system
def test_interrupted_import_reports_its_progress(tmp_path: Path) -> None:
    file = tmp_path / "lines"
    file.write_bytes(LINES * 10_000)

    def respond(seen: ReceivedRequest) -> Reply | Act:
        if seen.target.startswith("/revision"):
            return Reply(200, b'{"revision": 6}')
        return DONE if len(node.seen) == 1 else Act.HANG

    with FakeNode(respond) as node:
        command = [*COMMAND, "import", str(file), "--allow-plain", "--endpoints", node.endpoint]
        with subprocess.Popen(command, stderr=subprocess.PIPE, env=environment()) as importing:
            while len(node.seen) < 2:
                assert importing.poll() is None
                time.sleep(0.01)
            importing.send_signal(signal.SIGINT)
            _, message = importing.communicate()
    first, second = (seen.body.count(b"\n") for seen in node.seen)
    assert f"{first} lines are done, and possibly some of the next {second};" in message.decode()
    assert " undo 7-now --run=" in message.decode()
    assert importing.returncode == 130


@pytest.mark.system
@pytest.mark.parametrize("failure", [Act.CLOSE, bad_line(2)], ids=["lost", "rejected"])
def test_interrupt_sets_the_exit_code_although_the_batch_fails(tmp_path, failure):
    file = tmp_path / "lines"
    file.write_bytes(LINES)
    started = Future()

    def respond(seen):
        if seen.target.startswith("/revision"):
            return Reply(200, b'{"revision": 6}')
        started.result(60).send_signal(signal.SIGINT)
        return failure

    with FakeNode(respond) as node:
        command = [*COMMAND, "import", str(file), "--allow-plain", "--endpoints", node.endpoint]
        with subprocess.Popen(command, stderr=subprocess.PIPE, env=environment()) as importing:
            started.set_result(importing)
            _, message = importing.communicate()
    assert "possibly some of the next 10;" in message.decode()
    assert importing.returncode == 130


@pytest.mark.system
def test_export_file_appears_only_when_complete(tmp_path: Path) -> None:
    file = tmp_path / "lines"
    with FakeNode(Reply(200, LINES)) as node:
        result = run("export", str(file), "--consistency", "stale", "--endpoints", node.endpoint)
    assert result.returncode == 0
    assert file.read_bytes() == LINES
    assert file.stat().st_mode & 0o077 == 0
    (seen,) = node.seen
    assert (seen.target, seen.headers["Accept"]) == ("/kv", "application/x-ndjson")
    assert seen.headers["X-Consistency"] == "stale"
    with (
        FakeNode(Act.TRUNCATE) as node,
        Client(node.endpoint, timeout=1) as client,
        pytest.raises(Unreachable, match="the response is incomplete"),
    ):
        exports.export(client, RunSubcommand("export", (str(file),)))
    assert file.read_bytes() == LINES
    assert list(tmp_path.iterdir()) == [file]


@pytest.mark.system
def test_export_can_write_to_standard_output() -> None:
    for arguments in ((), ("-",), ("/dev/stdout",)):
        with FakeNode(Reply(200, LINES)) as node:
            result = run("export", *arguments, "--endpoints", node.endpoint)
        assert (result.returncode, result.stdout) == (0, LINES)


@pytest.mark.system
def test_missing_import_file_is_reported_in_one_line() -> None:
    result = run("import", "/nowhere/lines")
    assert (result.returncode, result.stderr) == (
        1, b"anchor: import: /nowhere/lines: No such file or directory\n",
    )  # fmt: skip
