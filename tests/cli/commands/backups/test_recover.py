"""``recover`` as a process: its output, confirmation and exit codes."""

from __future__ import annotations

import json
import os
import pty
import subprocess
from pathlib import Path

import pytest

from anchor.backup.recovery import examine
from tests.support.backup.samples import ADDRESSES, follower
from tests.support.cli.processes import COMMAND, environment, run
from tests.support.storage.builders import opened

pytestmark = pytest.mark.system

ALONE = f"node1={ADDRESSES['node1']}"


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    """The data directory of one of three nodes, with 20 entries of which 10 are applied."""
    follower(tmp_path / "d")
    return tmp_path / "d"


def recover_interactively(directory: Path, response: bytes) -> tuple[int, str]:
    """Run ``recover`` on a terminal and type ``answer`` at the prompt."""
    terminal, child_end = pty.openpty()
    arguments = ["recover", "--dir", str(directory), "--members", ALONE]
    with subprocess.Popen(
        [*COMMAND, *arguments],
        stdin=child_end,
        stdout=child_end,
        stderr=child_end,
        env=environment(),
    ) as process:
        os.close(child_end)
        output = b""
        while True:
            try:
                output += os.read(terminal, 1 << 16)
            except OSError:
                break
            if output.endswith(b"to confirm: "):
                os.write(terminal, response)
        os.close(terminal)
    return process.returncode, output.decode()


def test_show_prints_the_state_as_a_table_or_json(directory: Path) -> None:
    shown = run("recover", "--dir", str(directory), "--show")
    assert (shown.returncode, shown.stderr) == (0, b"")
    text = shown.stdout.decode()
    assert f"node1 of cluster old, in {directory}" in text
    assert "1          20          to 10 for certain  4" in text
    assert "node3" in text
    fields = json.loads(run("recover", "--dir", str(directory), "--show", "--json").stdout)
    assert (fields["last_log_term"], fields["last_log_index"], fields["term"]) == (1, 20, 4)
    assert [member["id"] for member in fields["members"]] == list(ADDRESSES)
    assert isinstance(fields["revision"], int)


def test_recover_warns_of_data_loss_and_requires_typing_the_node_id(directory: Path) -> None:
    before = examine(directory)
    for response in (b"yes\n", b"\n", b"\x04"):
        code, output = recover_interactively(directory, response)
        assert code == 1
        assert "Every write after entry 20 of term 1 will be LOST" in output
        assert "Entries 11 to 20 may never have been committed." in output
        assert "node2, node3 will be removed" in output
        assert "not confirmed; nothing was changed" in output
        assert examine(directory) == before
    code, output = recover_interactively(directory, b"node1\n")
    assert code == 0
    assert "Recovered cluster " in output
    after = examine(directory)
    assert after.configuration.voters == {"node1"}
    assert after.identity.cluster_id in output


def test_recover_without_a_terminal_requires_yes_and_still_warns(directory: Path) -> None:
    before = examine(directory)
    unconfirmed = run("recover", "--dir", str(directory), "--members", ALONE)
    assert unconfirmed.returncode == 2
    assert unconfirmed.stderr == (
        b"anchor: recover: cannot ask for confirmation without a terminal; pass --yes\n"
    )
    assert examine(directory) == before
    result = run("recover", "--dir", str(directory), "--members", ALONE, "--yes")
    assert (result.returncode, result.stderr) == (0, b"")
    assert b"will be LOST" in result.stdout
    assert examine(directory).configuration.voters == {"node1"}


def test_recover_with_several_members_keeps_the_cluster_id_and_warns(directory: Path) -> None:
    both = f"{ALONE},node3={ADDRESSES['node3']}"
    result = run("recover", "--dir", str(directory), "--members", both, "--yes")
    assert result.returncode == 0
    assert b"must NEVER be restarted" in result.stdout
    assert examine(directory).identity.cluster_id == "old"


def test_members_that_conflict_with_the_directory_are_usage_errors(directory: Path) -> None:
    result = run("recover", "--dir", str(directory), "--members", "node2=h:1,node8=h:2", "--yes")
    assert result.returncode == 2
    assert result.stderr.decode().splitlines() == [
        f"anchor: recover: --members: node1 must be in the list: {directory} is its directory",
        (
            "anchor: recover: --members: node8 is not a member of this cluster: let it join "
            "when node1 runs again"
        ),
    ]


def test_locked_or_missing_directory_exits_with_1(directory: Path, tmp_path: Path) -> None:
    with opened(directory):
        result = run("recover", "--dir", str(directory), "--show")
    assert result.returncode == 1
    assert b"is in use by process" in result.stderr
    missing = run("recover", "--dir", str(tmp_path / "no"), "--members", ALONE, "--yes")
    assert missing.returncode == 1
    (line,) = missing.stderr.decode().splitlines()
    assert line.endswith("holds no node's data; give the --dir of a node")
