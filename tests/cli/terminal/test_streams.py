"""Output files: symbolic links, failed writes and standard output."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from anchor.cli.terminal.streams import open_output
from tests.support.backup.samples import RECORDS, written
from tests.support.cli.processes import COMMAND, environment
from tests.support.client.fakes import FakeNode, Reply

LINES = b'{"key":"a","value":"1"}\n'


@pytest.mark.parametrize("before", [b"old", None])
def test_symbolic_links_are_kept_and_their_target_is_replaced(
    tmp_path: Path, before: bytes | None
) -> None:
    (tmp_path / "far").mkdir()
    file, link, latest = tmp_path / "far/file", tmp_path / "far/link", tmp_path / "latest"
    link.symlink_to("file")
    latest.symlink_to("far/link")
    if before is not None:
        file.write_bytes(before)
    with open_output(str(latest)) as opened:
        opened.write(b"new")
    assert (file.read_bytes(), latest.read_bytes()) == (b"new", b"new")
    assert not file.is_symlink()
    assert link.is_symlink()
    assert latest.is_symlink()
    assert sorted(each.name for each in (tmp_path / "far").iterdir()) == ["file", "link"]


def test_failed_write_leaves_the_link_and_its_target_unchanged(tmp_path: Path) -> None:
    file, link = tmp_path / "file", tmp_path / "link"
    file.write_bytes(b"old")
    link.symlink_to(file)
    with pytest.raises(TypeError), open_output(str(link)):
        raise TypeError
    assert link.is_symlink()
    assert file.read_bytes() == b"old"


@pytest.mark.system
@pytest.mark.parametrize(
    ("subcommand", "sent"), [(("export",), LINES), (("snapshot", "save"), written(RECORDS))]
)
def test_dev_stdout_is_appended_to_and_gets_only_the_data(
    tmp_path: Path, subcommand: tuple[str, ...], sent: bytes
) -> None:
    collected = tmp_path / "collected"
    collected.write_bytes(b"before\n")
    with FakeNode(Reply(200, sent)) as node, collected.open("ab") as file:
        command = [*COMMAND, *subcommand, "/dev/stdout", "--endpoints", node.endpoint]
        subprocess.run(command, stdout=file, stderr=subprocess.PIPE, env=environment(), check=False)
    assert collected.read_bytes() == b"before\n" + sent
    assert list(tmp_path.iterdir()) == [collected]
