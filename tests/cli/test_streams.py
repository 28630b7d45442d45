"""Output files: symbolic links, failed writes and standard output."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING

import pytest

from anchor.cli.streams import open_output
from tests.cli.processes import COMMAND, environment
from tests.client.fakes import FakeNode, Reply
from tests.storage.test_backup_format import RECORDS, written

if TYPE_CHECKING:
    from pathlib import Path

LINES = b'{"key":"a","value":"1"}\n'


@pytest.mark.parametrize("before", [b"old", None])
def test_a_symbolic_link_stays_and_leads_to_the_new_content(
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


def test_a_link_stays_as_it_was_if_there_is_no_whole_file(tmp_path: Path) -> None:
    file, link = tmp_path / "file", tmp_path / "link"
    file.write_bytes(b"old")
    link.symlink_to(file)
    with pytest.raises(TypeError), open_output(str(link)):
        raise TypeError
    assert link.is_symlink()
    assert file.read_bytes() == b"old"


@pytest.mark.parametrize(
    ("verb", "sent"), [(("export",), LINES), (("snapshot", "save"), written(RECORDS))]
)
def test_standard_output_by_its_other_name_is_written_to(
    tmp_path: Path, verb: tuple[str, ...], sent: bytes
) -> None:
    collected = tmp_path / "collected"
    collected.write_bytes(b"before\n")
    with FakeNode(Reply(200, sent)) as node, collected.open("ab") as file:
        command = [*COMMAND, *verb, "/dev/stdout", "--endpoints", node.endpoint]
        subprocess.run(command, stdout=file, stderr=subprocess.PIPE, env=environment(), check=False)
    assert collected.read_bytes() == b"before\n" + sent
    assert list(tmp_path.iterdir()) == [collected]
