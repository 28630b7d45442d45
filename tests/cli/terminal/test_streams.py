"""Output files: symbolic links, failed writes and standard output."""

from __future__ import annotations

import errno
import os
import stat
import struct
import subprocess
import sys
from pathlib import Path

import pytest

from anchor.cli.terminal.streams import SecretOutput, open_output
from tests.support.backup.samples import RECORDS, written
from tests.support.cli.processes import COMMAND, environment
from tests.support.client.fakes import FakeNode, Reply
from tests.support.plugins.tiers import UNSUPPORTED

LINES = b'{"key":"a","value":"1"}\n'
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")


def old_file(directory: Path, mode: int, owner: tuple[int, int] = (-1, -1)) -> Path:
    (file := directory / "file").write_bytes(b"old")
    os.chown(file, *owner)
    file.chmod(mode)
    return file


def replace(file: Path) -> tuple[int, int, int]:
    """Return the mode, owner and group of the new file."""
    with open_output(str(file)) as opened:
        opened.write(b"new")
    status = file.stat()
    return stat.S_IMODE(status.st_mode), status.st_uid, status.st_gid


@pytest.mark.parametrize(("before", "after"), [(0o600, 0o600), (0o660, 0o660), (0o644, 0o640)])
def test_a_replaced_file_loses_only_the_access_of_others(tmp_path, capsys, before, after):
    assert replace(old_file(tmp_path, before))[0] == after
    assert (f"from {before:o} to {after:o}" in capsys.readouterr().err) == (before != after)


@pytest.mark.system
@needs_root
def test_a_replaced_file_keeps_its_owner_unless_anybody_could_have_planted_it(tmp_path):
    file = old_file(tmp_path, 0o640, (1234, 5678))
    assert replace(file) == (0o640, 1234, 5678)
    tmp_path.chmod(0o1777)
    assert replace(file) == (0o600, 0, os.getegid())


@pytest.mark.system
@needs_root
def test_the_access_of_a_group_never_passes_to_another(tmp_path, monkeypatch):
    def deny(*_):
        raise PermissionError(errno.EPERM, "Operation not permitted")

    monkeypatch.setattr(os, "fchown", deny)
    file = old_file(tmp_path, 0o640, (0, 5678))
    with pytest.raises(PermissionError, match="cannot keep its group 5678"):
        replace(file)
    assert (file.read_bytes(), list(tmp_path.iterdir())) == (b"old", [file])
    file.chmod(0o644)
    assert replace(file) == (0o600, 0, os.getegid())


def test_a_replaced_file_keeps_its_acl(tmp_path):
    # user::rw-, user:1234:r--, group::---, mask::r--, other::---
    entries = (1, 6, -1), (2, 4, 1234), (4, 0, -1), (16, 4, -1), (32, 0, -1)
    acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *each) for each in entries)
    file, name = old_file(tmp_path, 0o600), "system.posix_acl_access"
    try:
        os.setxattr(file, name, acl)
    except AttributeError, OSError:
        pytest.skip(f"{UNSUPPORTED}the file system has no ACLs")
    replace(file)
    assert os.getxattr(file, name) == acl


@pytest.mark.parametrize(
    ("flag", "content", "may_be_log", "mode"),
    [
        ("w", "", True, 0o600),
        ("a", "", True, 0o644),
        ("a", "", False, 0o600),
        ("a", "log", False, 0o644),
    ],
)
def test_standard_output_becomes_private_unless_it_is_a_log(
    tmp_path, capsys, monkeypatch, flag, content, may_be_log, mode
):
    (file := old_file(tmp_path, 0o644)).write_text(content)
    with file.open(flag) as opened, monkeypatch.context() as patch:
        patch.setattr(sys, "stdout", opened)
        (output := SecretOutput(may_be_log=may_be_log)).protect()
    assert (stat.S_IMODE(file.stat().st_mode), output.is_exposed) == (mode, mode == 0o644)
    assert ("from 644 to 600" in capsys.readouterr().err) == (mode == 0o600)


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


@pytest.mark.system
def test_the_report_of_a_mode_does_not_become_part_of_the_secret(tmp_path):
    program = "from anchor.cli.terminal.streams import *; SecretOutput().protect(); print('pw')"
    with old_file(tmp_path, 0o644).open("w") as file:
        subprocess.run([sys.executable, "-c", program], stdout=file, stderr=file, check=True)
    written = Path(file.name)
    assert (written.read_text(), stat.S_IMODE(written.stat().st_mode)) == ("pw\n", 0o600)
