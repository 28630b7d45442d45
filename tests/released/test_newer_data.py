"""A release reports data of this version as newer, not as damaged, and leaves it intact."""

from __future__ import annotations

from pathlib import Path

import pytest

from anchor.conventions.protocols import NEWEST_PROTOCOL
from tests.support.released.running import run_snapshot, run_subcommand, single_node, start
from tests.support.released.versions import OLDER_PROTOCOLS, Released

pytestmark = pytest.mark.system


def files_of(directory: Path) -> dict[Path, bytes]:
    """Return the content of every file that holds data."""
    holds_no_data = ("lock", "ballast", "LOG")  # the last is RocksDB's diagnostic log
    paths = (path for path in directory.rglob("*") if not path.name.startswith(holds_no_data))
    return {path: path.read_bytes() for path in paths if path.is_file()}


@pytest.mark.parametrize("released", OLDER_PROTOCOLS, ids=str)
def test_a_release_refuses_an_upgraded_directory_and_its_backup(
    tmp_path: Path, released: Released, sources: Path
) -> None:
    """This holds for a start, for ``recover`` and for ``snapshot restore``."""
    backup = tmp_path / "backup"
    with single_node(tmp_path / "cluster", sources, released.protocol) as node:
        node.stop()
        start(node, None, NEWEST_PROTOCOL)
        assert node.request("PUT", "/kv/k?ttl=1h", b"kept")[0] == 200
        run_snapshot(None, "save", backup, "--endpoints", f"{node.host}:{node.http_port}")
        node.stop()
        before = files_of(node.directory)
        identity = ("--id", node.node_id, "--port", node.port, "--http-port", node.http_port)
        advice = f"use anchor with protocol {NEWEST_PROTOCOL} or newer"
        for words, expected in (
            ((*identity, "--dir", node.directory), advice),
            (("recover", "--show", "--dir", node.directory), advice),
            (("snapshot", "restore", backup, *identity, "--dir", tmp_path / "d"), "with a newer"),
        ):
            done = run_subcommand(sources, *words)
            output = (done.stdout + done.stderr).decode()
            assert done.returncode == 1, output
            assert expected in output
            assert "stop using this copy" not in output
        assert files_of(node.directory) == before
        start(node, None, NEWEST_PROTOCOL)
        assert node.request("GET", "/kv/k")[2] == b"kept"
