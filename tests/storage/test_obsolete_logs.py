"""A crash while RocksDB deletes obsolete write-ahead logs can leave any subset of them."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from anchor.storage import DataDirectory
from tests.storage.builders import NODE_ID, configuration, copy_at_rest
from tests.storage.torn_tails import append, newest_log


def test_a_gap_after_an_obsolete_log_is_not_damage(tmp_path: Path) -> None:
    """The node starts with every entry, and discards nothing."""
    live, crashed = tmp_path / "live", tmp_path / "crashed"
    with closing(DataDirectory.open(live, NODE_ID)) as directory:
        directory.bootstrap("cluster", configuration())
        last_entry = append(directory, 1000)
        directory.log.sync()
        first_log = newest_log(live)
        content = first_log.read_bytes()
        for _ in range(3):
            for family in directory._database.families():
                family.flush()  # starts a new write-ahead log
            last_entry = append(directory, 1000)
            directory.log.sync()
        copy_at_rest(live, crashed)
    (crashed / first_log.relative_to(live)).write_bytes(content)
    with closing(DataDirectory.open(crashed, NODE_ID)) as directory:
        assert not directory.warnings
        assert directory.log.last_index() == last_entry.index
