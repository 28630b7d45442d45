"""``import`` and ``export``: requests, files and messages."""

from __future__ import annotations

import json
import signal
import subprocess
import time
from typing import TYPE_CHECKING

import pytest

from anchor.cli.commands import import_export
from anchor.cli.importers import ImportFormatError
from anchor.cli.parse import RunSubcommand
from anchor.client import Client, CommitUnknown, Refused, Unreachable
from tests.cli.processes import COMMAND, environment, run
from tests.client.fakes import Act, FakeNode, Reply, Seen, json_reply, problem

if TYPE_CHECKING:
    from pathlib import Path

LINES = b"".join(b'{"key":"%d","value":""}\n' % i for i in range(100, 110))
DONE = json_reply({"lines_done": 3, "deleted": 0})


@pytest.fixture(autouse=True)
def _small_blocks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Use blocks of slightly more than three lines."""
    monkeypatch.setattr(import_export, "BLOCK_BYTES", 80)


def bad_line(number: int) -> Reply:
    """Return a node's error response for an invalid line."""
    refused = problem(400, "bad_request", detail=f"line {number}: it is odd")
    body = {**json.loads(refused.body), "lines_done": number - 1}
    return Reply(400, json.dumps(body).encode(), refused.headers)


def import_file(node: FakeNode, file: Path) -> None:
    """Run ``import`` in this process."""
    with Client(node.endpoint, timeout=2, sessions=False) as client:
        import_export.import_lines(client, RunSubcommand("import", (str(file),)))


def test_a_file_is_sent_in_blocks_of_whole_lines(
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


def test_a_bad_line_is_named_by_its_place_in_the_file(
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


def test_a_bad_element_is_named_by_its_number_in_the_array(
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
    (said,) = capsys.readouterr().err.splitlines()
    assert said.endswith(": 4 elements are done; to resume, import the whole file again")


def test_a_file_that_cannot_be_read_to_its_end_says_where(tmp_path: Path) -> None:
    file = tmp_path / "array"
    file.write_text('[{"key": "a", "value": "1"},\n {"key": "b", "val')
    with FakeNode(DONE) as node:
        done = run("import", str(file), "--endpoints", node.endpoint)
    assert done.returncode == 1
    how_far, why = done.stderr.decode().splitlines()
    assert how_far.endswith(": 1 elements are done; to resume, import the whole file again")
    assert why.startswith("anchor: import: line 2, character 15: invalid JSON: Unterminated")


def test_a_line_that_does_not_end_is_given_up(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The file may be larger than memory."""
    monkeypatch.setattr(import_export, "MAX_LINE_BYTES", 1000)
    file = tmp_path / "lines"
    file.write_bytes(LINES[:75] + bytes(5000))
    with FakeNode(DONE) as node, pytest.raises(ImportFormatError, match="longer than"):
        import_file(node, file)
    assert [seen.body for seen in node.seen] == [LINES[:75]]
    assert "3 lines are done; to resume" in capsys.readouterr().err


def test_a_block_is_sent_again_once_a_node_says_that_it_stopped(tmp_path: Path) -> None:
    file = tmp_path / "lines"
    file.write_bytes(LINES[:25])
    with FakeNode([problem(503, "no_leader"), problem(503, "overloaded"), DONE]) as node:
        import_file(node, file)
    assert [seen.body for seen in node.seen] == [LINES[:25]] * 3


@pytest.mark.parametrize("reply", [Act.CLOSE, problem(504, "commit_unknown")])
def test_a_block_that_may_be_under_way_is_not_sent_again(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], reply: Reply | Act
) -> None:
    """A delayed first copy could overwrite later writes."""
    file = tmp_path / "lines"
    file.write_bytes(LINES)
    with FakeNode([DONE, reply, DONE]) as node, pytest.raises(CommitUnknown):
        import_file(node, file)
    assert len(node.seen) == 2
    assert "3 lines are done, and possibly some of the next 3;" in capsys.readouterr().err


def test_an_interrupted_import_says_how_far_it_got(tmp_path: Path) -> None:
    file = tmp_path / "lines"
    file.write_bytes(LINES * 10_000)

    def answer(_seen: Seen) -> Reply | Act:
        return DONE if len(node.seen) == 1 else Act.HANG

    with FakeNode(answer) as node:
        command = [*COMMAND, "import", str(file), "--endpoints", node.endpoint]
        with subprocess.Popen(command, stderr=subprocess.PIPE, env=environment()) as importing:
            while len(node.seen) < 2:
                assert importing.poll() is None
                time.sleep(0.01)
            importing.send_signal(signal.SIGINT)
            _, said = importing.communicate()
    first, second = (seen.body.count(b"\n") for seen in node.seen)
    assert f"{first} lines are done, and possibly some of the next {second};" in said.decode()
    assert importing.returncode == 130


def test_an_export_appears_once_it_is_whole(tmp_path: Path) -> None:
    file = tmp_path / "lines"
    with FakeNode(Reply(200, LINES)) as node:
        done = run("export", str(file), "--consistency", "stale", "--endpoints", node.endpoint)
    assert done.returncode == 0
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
        import_export.export_lines(client, RunSubcommand("export", (str(file),)))
    assert file.read_bytes() == LINES
    assert list(tmp_path.iterdir()) == [file]


def test_an_export_goes_to_standard_output_or_a_pipe() -> None:
    for arguments in ((), ("-",), ("/dev/stdout",)):
        with FakeNode(Reply(200, LINES)) as node:
            done = run("export", *arguments, "--endpoints", node.endpoint)
        assert (done.returncode, done.stdout) == (0, LINES)


def test_a_file_that_is_not_there_is_said() -> None:
    done = run("import", "/nowhere/lines")
    assert (done.returncode, done.stderr) == (
        1, b"anchor: import: /nowhere/lines: No such file or directory\n",
    )  # fmt: skip
