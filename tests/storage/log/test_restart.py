"""What the log is after a restart."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from anchor.raft import HardState
from tests.storage.builders import entry, opened

if TYPE_CHECKING:
    from pathlib import Path

ALL = 1 << 30


@pytest.mark.parametrize("overruled", [3, 2000])
def test_overruled_entries_do_not_come_back(tmp_path: Path, overruled: int) -> None:
    """§5.3: fewer take the place of many, and nothing of the old tail is left on the disk."""
    with opened(tmp_path / "d") as directory:
        directory.log.append([entry(i, 1) for i in range(1, 2 + overruled)], HardState(2))
        directory.log.append([entry(2, 2)])
    with opened(tmp_path / "d") as directory:
        assert directory.log.entries(1, directory.log.last_index(), ALL) == [
            entry(1, 1),
            entry(2, 2),
        ]
