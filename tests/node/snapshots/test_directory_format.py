"""A node raises its directory format before it stores any file of a protocol 5 snapshot."""

from __future__ import annotations

from pathlib import Path

import pytest

from anchor.node.snapshots.receiving import IncomingSnapshot
from tests.support.storage.builders import as_after_a_crash, opened
from tests.support.storage.old_formats import bootstrap, each_protocol, stored_format


@pytest.mark.costly
@each_protocol
def test_the_format_is_raised_when_the_transfer_begins(
    tmp_path: Path, protocol: int, expected: int
) -> None:
    """A crash before the installation leaves the received snapshot in the directory."""
    with opened(tmp_path / "leader") as leader:
        bootstrap(leader, protocol)
        manifest = leader.create_snapshot().manifest
    with as_after_a_crash(tmp_path / "d", tmp_path / "crashed") as directory:
        directory.set_cluster_id("c")
        IncomingSnapshot(directory, manifest, "node1").discard()
    assert stored_format(tmp_path / "crashed") == expected
