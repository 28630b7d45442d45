"""The log after a restart."""

from __future__ import annotations

from pathlib import Path

import pytest

from anchor.raft import HardState
from tests.support.storage.builders import entry, opened

ALL = 1 << 30


@pytest.mark.parametrize("overwritten", [3, 2000])
def test_overwritten_entries_do_not_come_back(tmp_path: Path, overwritten: int) -> None:
    """§5.3: a short suffix replaces a long one, and none of the old one remains on disk."""
    with opened(tmp_path / "d") as directory:
        directory.log.append([entry(i, 1) for i in range(1, 2 + overwritten)], HardState(2))
        directory.log.append([entry(2, 2)])
    with opened(tmp_path / "d") as directory:
        assert directory.log.entries(1, directory.log.last_index(), ALL) == [
            entry(1, 1),
            entry(2, 2),
        ]
