"""Encrypted scheduled backups, from a node's flags to a restored cluster."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from anchor.backup.locations import open_location
from anchor.backup.locations.backups import list_full_backups
from anchor.testing import Node, ServerError
from tests.support.backup.location_keys import age_program, new_identity
from tests.support.cli.processes import run
from tests.support.programs.seaweedfs import WRITER, use_environment
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


def error_of(*arguments):
    result = run("snapshot", *map(str, arguments))
    assert result.returncode == 1
    (line,) = result.stderr.decode().splitlines()
    return line


@pytest.mark.parametrize("kind", ["directory", "s3"])
def test_backup_is_restored_with_the_key_and_read_by_the_standard_tool(kind, tmp_path, request):
    address = request.getfixturevalue("s3").address if kind == "s3" else str(tmp_path)
    key, other, location = tmp_path / "key", tmp_path / "other", open_location(address)
    flags = [f"--backup-to={address}", f"--backup-recipient={new_identity(key)}"]
    with Node(directory=tmp_path / "old") as node, node.client() as client:
        client.put("key", "confidential")
    with Node(directory=tmp_path / "old", flags=flags) as node:
        eventually("a backup is verified", lambda: "backed up all data" in node.logs(), 600)
        assert not any(name in memory_maps(node.pid) for name in ("obstore", "pyrage"))
    (backup,) = list_full_backups(location)
    file, stored = f"{address}/{backup.name}", b"".join(location.read(backup.name))
    assert b"confidential" not in stored

    plain = subprocess.check_output([age_program(), "--decrypt", "-i", key], input=stored)
    (tmp_path / "plain").write_bytes(plain)
    described = run("snapshot", "info", str(tmp_path / "plain"), "--json").stdout
    assert json.loads(described)["keys"] == 1
    assert run("snapshot", "info", file, "--json", f"--identity={key}").stdout == described

    new_identity(other)
    location.create("cut.age", [stored[:-1]])
    target = "--id=node1", f"--dir={tmp_path / 'new'}"
    assert f"{file}: it is encrypted; pass the private key" in error_of("info", file)
    assert "for another key" in error_of("restore", file, f"--identity={other}", *target)
    assert "truncated" in error_of("restore", f"{address}/cut.age", f"--identity={key}", *target)
    assert f"{address}/gone.age: " in error_of("info", f"{address}/gone.age")
    assert not (tmp_path / "new").exists()

    assert run("snapshot", "restore", file, f"--identity={key}", *target).returncode == 0
    with Node(directory=tmp_path / "new") as node, node.client() as client:
        assert client.get("key") == b"confidential"


def memory_maps(pid):
    """Return the files that a node's main process and its worker have loaded."""
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    return "".join(Path(f"/proc/{each}/maps").read_text() for each in (pid, *children))


def test_invalid_settings_for_s3_stop_the_start(tmp_path, monkeypatch):
    variables = {"AWS_ENDPOINT_URL": "http://127.0.0.1:9000", "AWS_CA_BUNDLE": "/gone", **WRITER}
    use_environment(monkeypatch, variables)
    with pytest.raises(ServerError, match="--backup-to s3://b/a: cannot read AWS_CA_BUNDLE"):
        Node(directory=tmp_path, flags=["--backup-to=s3://b/a"]).start()
