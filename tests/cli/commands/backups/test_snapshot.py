"""``snapshot save`` and ``info`` as processes: their files and messages."""

from __future__ import annotations

import json
import os
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from subprocess import PIPE, CompletedProcess

import pytest

from tests.support.backup.samples import RECORDS, written
from tests.support.cli.processes import COMMAND, environment, run
from tests.support.client.fakes import Act, FakeNode, Reply, problem
from tests.support.cluster import forking

pytestmark = pytest.mark.system

VALID_BACKUP = Reply(200, written(RECORDS), {"Content-Type": "application/octet-stream"})


@pytest.fixture
def unreachable() -> Iterator[str]:
    """An endpoint that refuses connections."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{reserved.getsockname()[1]}"


def save(directory: Path, *endpoints: str, timeout: str = "3s") -> CompletedProcess[bytes]:
    """Run ``snapshot save`` with the file ``f`` in a directory."""
    joined = ",".join(endpoints)
    return run(
        "snapshot", "save", str(directory / "f"), "--endpoints", joined, "--timeout", timeout
    )


def error_line(result: CompletedProcess[bytes]) -> str:
    """Return the only line of standard error."""
    (line,) = result.stderr.decode().splitlines()
    return line


def test_save_fails_over_from_unreachable_and_leaderless_endpoints(
    tmp_path: Path, unreachable: str
) -> None:
    leaderless = problem(503, "no_leader", retryable=True)
    with FakeNode(leaderless) as first, FakeNode(VALID_BACKUP) as second:
        result = save(tmp_path, unreachable, first.endpoint, second.endpoint)
        assert (result.returncode, result.stderr) == (0, b"")
        assert (tmp_path / "f").read_bytes() == VALID_BACKUP.body
        (request,) = second.seen
        assert (request.method, request.target) == ("GET", "/snapshot")
        assert request.headers["X-Consistency"] == "linearizable"


@pytest.mark.parametrize("name", ["-", "/dev/stdout"])
def test_backup_can_be_written_to_and_read_from_a_pipe(tmp_path: Path, name: str) -> None:
    with FakeNode(VALID_BACKUP) as node:
        result = run("snapshot", "save", name, "--endpoints", node.endpoint, cwd=tmp_path)
    assert (result.returncode, result.stdout) == (0, VALID_BACKUP.body)
    info = run("snapshot", "info", "-", "--json", stdin=VALID_BACKUP.body)
    assert json.loads(info.stdout)["bytes"] == len(VALID_BACKUP.body)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(("name", "mode"), [("-", "wb"), ("-", "ab"), ("/dev/stdout", "wb")])
def test_redirected_backup_makes_an_empty_file_private(
    tmp_path: Path, name: str, mode: str
) -> None:
    with FakeNode(VALID_BACKUP) as node, (file := tmp_path / "f").open(mode) as output:
        file.chmod(0o644)
        words = [*COMMAND, "snapshot", "save", name, "--endpoints", node.endpoint]
        result = forking.run(words, stdout=output, stderr=PIPE, env=environment(), check=False)
    assert (result.returncode, file.read_bytes()) == (0, VALID_BACKUP.body)
    assert file.stat().st_mode & 0o777 == 0o600
    assert b"changed the mode of the output file from 644 to 600" in result.stderr


def test_named_pipe_is_written_in_place(tmp_path: Path) -> None:
    """Replacing it with a file would leave its reader blocked."""
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    with FakeNode(VALID_BACKUP) as node, ThreadPoolExecutor(1) as pool:
        reading = pool.submit(pipe.read_bytes)
        result = run("snapshot", "save", str(pipe), "--endpoints", node.endpoint)
        assert (result.returncode, reading.result()) == (0, VALID_BACKUP.body)
    assert pipe.is_fifo()


def test_exit_code_identifies_the_failure_and_no_file_is_left(
    tmp_path: Path, unreachable: str
) -> None:
    result = save(tmp_path, unreachable, timeout="300ms")
    assert result.returncode == 7
    assert "connection refused" in error_line(result)
    with FakeNode(problem(503, "no_leader", retryable=True)) as node:
        result = save(tmp_path, node.endpoint, timeout="3s")  # time for a retry on a busy machine
        assert result.returncode == 5
        assert "--consistency stale works without a leader" in error_line(result)
        assert len(node.seen) > 1
    with FakeNode(problem(410, "removed")) as node:
        result = save(tmp_path, node.endpoint)
        assert result.returncode == 1
        assert error_line(result) == "anchor: snapshot save: rejected: removed: why"
    for act in (Act.CLOSE, Act.GARBAGE, Act.HANG):
        with FakeNode(act) as node:
            result = save(tmp_path, node.endpoint, timeout="500ms")
            assert result.returncode == 7
            assert node.endpoint in error_line(result)
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("reply", "code"),
    [
        (Reply(200, VALID_BACKUP.body[:-1]), 1),
        (Reply(200, VALID_BACKUP.body[:40] + b"?" + VALID_BACKUP.body[41:]), 1),
        (Reply(200, b"<html>not a node</html>"), 1),
        (Act.TRUNCATE, 7),
    ],
)
def test_invalid_backup_does_not_replace_the_existing_file(
    tmp_path: Path, reply: Reply | Act, code: int
) -> None:
    (tmp_path / "f").write_bytes(b"the last good one")
    with FakeNode(reply) as node:
        result = save(tmp_path, node.endpoint)
        assert result.returncode == code
        assert node.endpoint in error_line(result)
    assert (tmp_path / "f").read_bytes() == b"the last good one"
    assert [path.name for path in tmp_path.iterdir()] == ["f"]


def test_unwritable_destination_is_reported_with_its_path(tmp_path: Path) -> None:
    with FakeNode(VALID_BACKUP) as node:
        result = save(tmp_path / "missing", node.endpoint)
        assert result.returncode == 1
        assert str(tmp_path / "missing") in error_line(result)
        (tmp_path / "f").mkdir()
        result = save(tmp_path, node.endpoint)
        assert result.returncode == 1
        assert "Is a directory" in error_line(result)
    assert [path.name for path in tmp_path.iterdir()] == ["f"]


def test_info_verifies_the_backup_and_prints_its_metadata(tmp_path: Path) -> None:
    (tmp_path / "f").write_bytes(VALID_BACKUP.body)
    table = run("snapshot", "info", str(tmp_path / "f")).stdout.decode()
    assert "LAST INCLUDED INDEX  7\n" in table
    assert "KEYS                 9\n" in table
    (tmp_path / "f").write_bytes(VALID_BACKUP.body[:-1] + b"?")
    result = run("snapshot", "info", str(tmp_path / "f"), "--json")
    assert (result.returncode, result.stdout) == (1, b"")
    assert "f: is damaged" in error_line(result)
