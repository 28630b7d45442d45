"""One version has crashed, and another starts on its directory.

The directory of an old release has no sync receipts, and its sync mark lags by one sync.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from anchor.storage import CorruptionError
from tests.support.released.running import only_last
from tests.support.storage.builders import NODE_ID, opened
from tests.support.storage.torn_tails import PAGE_BYTES, newest_log, records_end, zero

pytestmark = pytest.mark.system

# Entries 1 to 4 are synced, and 5 and 6 are not. Each takes a little more than five pages.
WRITER = """
import os, pathlib, sys
from anchor.raft import Entry, EntryKind, HardState
from anchor.storage import DataDirectory
directory = DataDirectory.open(pathlib.Path(sys.argv[1]), sys.argv[2])
for index in range(1, 7):
    directory.log.append([Entry(index, 1, EntryKind.COMMAND, b"x" * 5 * 4096)], HardState(1))
    if index <= 4:
        directory.log.sync()
os._exit(0)
"""


@pytest.mark.stored_data
def test_a_hole_is_discarded_only_in_unsynced_data(sources: Path, tmp_path: Path) -> None:
    """The holes are in the middle of entry 5 and of entry 3."""
    torn, damaged = tmp_path / "torn", tmp_path / "damaged"
    subprocess.run([sys.executable, "-c", WRITER, torn, NODE_ID], cwd=sources, check=True)
    shutil.copytree(torn, damaged)
    zero(newest_log(torn), 22 * PAGE_BYTES, 23 * PAGE_BYTES)
    with opened(torn) as directory:
        assert directory.log.last_index() == 4
    zero(newest_log(damaged), 12 * PAGE_BYTES, 13 * PAGE_BYTES)
    with pytest.raises(CorruptionError, match="writes that were synced"), opened(damaged):
        pass


# It is killed or stopped with 299 entries, in two write-ahead logs that both were padded.
PADDING_WRITER = """
import os, pathlib, sys
from anchor.raft import Entry, EntryKind, HardState
from anchor.storage import DataDirectory
from anchor.storage.rocksdb_files import current_log
current_log.file_systems_at = lambda _: {"ext4"}
directory = DataDirectory.open(pathlib.Path(sys.argv[1]), sys.argv[2])
for index in range(1, 300):
    directory.log.append([Entry(index, 1, EntryKind.COMMAND, b"x" * 1000)], HardState(1))
    directory.log.sync()
    if index == 200:
        directory._database.families()[0].flush()
if sys.argv[3] == "stop":
    directory.close()
os._exit(0)
"""
READER = """
import pathlib, sys
from anchor.storage import DataDirectory
directory = DataDirectory.open(pathlib.Path(sys.argv[1]), sys.argv[2])
print(len(directory.log.entries(1, directory.log.last_index(), 1 << 30)))
directory.close()
"""


@only_last
@pytest.mark.parametrize("end", ["stop", "kill"])
def test_the_last_release_opens_a_log_with_padding(sources: Path, tmp_path: Path, end: str) -> None:
    path = tmp_path / "data"
    subprocess.run([sys.executable, "-c", PADDING_WRITER, path, NODE_ID, end], check=True)
    log = newest_log(path)
    assert (log.stat().st_size > records_end(log)) == (end == "kill")
    read = subprocess.check_output([sys.executable, "-c", READER, path, NODE_ID], cwd=sources)
    assert int(read) == 299
