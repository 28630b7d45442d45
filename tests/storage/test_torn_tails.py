"""Zero-filled pages after a power cut: discarded in unsynced data, rejected in synced data."""

from __future__ import annotations

import os
import random
import select
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from anchor.backup.recovery import examine, recover
from anchor.backup.restore import check_empty
from anchor.fsm import StateMachine
from anchor.storage import CorruptionError, DataDirectory
from anchor.storage.errors import ForeignDirectoryError
from anchor.storage.log.raft_database import RaftDatabase, WriteCounts
from anchor.storage.log.sync_mark import SyncMark
from anchor.storage.log.sync_receipts import encode_receipt
from anchor.storage.rocksdb_files.framing import BLOCK_BYTES, HEADER
from anchor.storage.rocksdb_files.manifest import current_manifest
from anchor.storage.rocksdb_files.tails import SECTOR_BYTES, Tail, find_tails
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.plugins.tiers import UNSUPPORTED
from tests.support.scale import scaled
from tests.support.storage.builders import NODE_ID, as_after_a_crash, configuration, opened
from tests.support.storage.torn_tails import (
    LAST_SYNCED,
    PADDING_BYTES,
    PAGE_BYTES,
    STALE_MARK,
    Crashed,
    append,
    assert_rejected_unchanged,
    contents,
    newest_log,
    put,
    with_two_logs,
    zero,
)


@pytest.fixture(scope="module", params=[0, PADDING_BYTES], ids=["plain", "padded"])
def crashed(request, tmp_path_factory) -> Crashed:
    """Build the directory once; each test damages a copy."""
    return Crashed(tmp_path_factory.mktemp("torn"), padding_bytes=request.param)


@pytest.mark.system
def test_a_hole_in_any_unsynced_page_is_discarded(crashed: Crashed, tmp_path: Path) -> None:
    """Intact records follow most holes, and one record spans three blocks."""
    for hole in crashed.unsynced_pages():
        crashed.assert_opens_with_entries_before(crashed.copy(tmp_path / "d", hole), hole[0])


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + scaled(5)))
def test_several_holes_and_a_stale_mark(crashed: Crashed, tmp_path: Path, seed: int) -> None:
    """The log keeps exactly the entries before the first hole."""
    rng = random.Random(seed)
    holes = rng.sample(crashed.unsynced_pages(), rng.randint(2, 10))
    path = crashed.copy(tmp_path / "d", *holes, stale_mark=True)
    os.truncate(newest_log(path), rng.randint(min(holes)[0], crashed.size_bytes))
    crashed.assert_opens_with_entries_before(path, min(holes)[0])


@pytest.mark.system
def test_the_tail_begins_at_the_record_with_the_unwritten_sector(
    crashed: Crashed, tmp_path: Path
) -> None:
    """Holes begin at a sector boundary, or where an earlier write ended."""
    log = newest_log(crashed.copy(tmp_path / "d"))
    intact = log.read_bytes()
    records = sorted(crashed.ends.values())[:-1]
    sectors = [at for at in range(0, crashed.size_bytes, SECTOR_BYTES) if at > crashed.synced_bytes]
    for start in (*sectors, *records, *(record + HEADER.size for record in records)):
        log.write_bytes(intact)
        zero(log, start, start - start % SECTOR_BYTES + SECTOR_BYTES)
        offset = crashed.ends[crashed.last_index_before(start)]
        assert find_tails(log.parent) == [Tail(log, offset, len(intact) - offset)], start


@pytest.mark.system
@pytest.mark.parametrize("stale_mark", [False, True], ids=["by the mark", "by a receipt"])
def test_a_hole_in_any_synced_page_is_rejected(
    crashed: Crashed, tmp_path: Path, *, stale_mark: bool
) -> None:
    """Receipts take over when the power cut also lost the updates of the mark."""
    for start in range(0, crashed.synced_bytes, PAGE_BYTES):
        path = crashed.copy(tmp_path / "d", (start, start + PAGE_BYTES), stale_mark=stale_mark)
        assert_rejected_unchanged(path, rf"^{newest_log(path)}: ")


def test_a_hole_in_the_last_acknowledged_write_is_rejected(
    crashed: Crashed, tmp_path: Path
) -> None:
    """No receipt follows that write, so the mark has to cover it."""
    start = crashed.synced_bytes - crashed.synced_bytes % PAGE_BYTES - PAGE_BYTES
    assert crashed.last_index_before(start) == LAST_SYNCED - 1
    path = crashed.copy(tmp_path / "d", (start, start + PAGE_BYTES))
    os.truncate(newest_log(path), crashed.synced_bytes)
    assert_rejected_unchanged(path, "writes that were synced")


def test_a_flipped_bit_is_rejected_without_evidence_of_a_sync(
    crashed: Crashed, tmp_path: Path
) -> None:
    """A power cut does not flip bits, and the evidence may have been lost with the power."""
    path = crashed.copy(tmp_path / "d", crashed.unsynced_pages()[-1], stale_mark=True)
    content = bytearray(newest_log(path).read_bytes())
    content[crashed.synced_bytes + 100] ^= 1
    newest_log(path).write_bytes(content)
    assert_rejected_unchanged(path, "checksum mismatch")


def test_a_hole_in_an_applied_entry_is_rejected(tmp_path: Path) -> None:
    """The state is the only evidence here: the mark is stale and no receipt follows."""
    path = tmp_path / "crashed"
    with as_after_a_crash(tmp_path / "live", path) as directory:
        directory.bootstrap("c", configuration())
        append(directory, 20_000)
        directory.log.sync()
        StateMachine(directory.state).apply(directory.log.entries(1, 2, 1 << 30))
        directory.state.flush()
    SyncMark.create(path / "synced", STALE_MARK)
    zero(newest_log(path), PAGE_BYTES, 2 * PAGE_BYTES)
    assert_rejected_unchanged(path, "entry 2 was applied")


def test_values_are_mistaken_neither_for_holes_nor_for_receipts(tmp_path: Path) -> None:
    """Clients may store zeros, or the write-ahead log of another node."""
    path = tmp_path / "crashed"
    with as_after_a_crash(tmp_path / "live", path) as directory:
        directory.bootstrap("c", configuration())
        directory.log.append([put(2, bytes(2 * BLOCK_BYTES))])
        append(directory, 20_000)
        directory.log.append([put(4, encode_receipt(b"some tag", (99, 99)))])
    assert find_tails(path / "raft.db") == []
    zero(newest_log(path), 2 * BLOCK_BYTES + PAGE_BYTES, 2 * BLOCK_BYTES + 2 * PAGE_BYTES)
    with opened(path) as directory:
        assert directory.log.last_index() == 2


def test_the_repair_is_logged_once_and_the_log_continues(crashed: Crashed, tmp_path: Path) -> None:
    """The discarded entries do not return after the next crash."""
    path = crashed.copy(tmp_path / "d", crashed.unsynced_pages()[0])
    log, offset = newest_log(path), crashed.synced_bytes
    expected = f"{log}: discarded {log.stat().st_size - offset} bytes from byte {offset} on"
    with as_after_a_crash(path, tmp_path / "again") as directory:
        assert any(line.startswith(expected) for line in directory.warnings)
        entry = append(directory, 10)
        directory.log.sync()
    with opened(tmp_path / "again") as directory:
        assert not any("discarded" in line for line in directory.warnings)
        assert directory.log.entries(entry.index, directory.log.last_index(), 1 << 30) == [entry]
    assert not list(path.rglob("*.trial"))


def test_the_directory_of_another_node_is_not_repaired(crashed: Crashed, tmp_path: Path) -> None:
    """The identity is checked before any file is truncated."""
    path = crashed.copy(tmp_path / "d", crashed.unsynced_pages()[0])
    before = contents(path)
    with pytest.raises(ForeignDirectoryError, match=f"^{path}/raft.db: belongs to node"):
        DataDirectory.open(path, "other")
    assert contents(path) == before


def test_the_offline_tools_read_past_a_torn_tail(crashed: Crashed, tmp_path: Path) -> None:
    """They apply the same rules as a start, and a dry run changes nothing."""
    path = crashed.copy(tmp_path / "d", crashed.unsynced_pages()[0])
    before = contents(path)
    with pytest.raises(ForeignDirectoryError, match="holds the data of node"):
        check_empty(path)
    survivor = examine(path)
    assert survivor.last_index == LAST_SYNCED
    assert contents(path) == before
    assert recover(survivor, {NODE_ID: "localhost:1"}, "new").last_index > LAST_SYNCED
    with pytest.raises(CorruptionError, match="writes that were synced"):
        examine(crashed.copy(path, (PAGE_BYTES, 2 * PAGE_BYTES), stale_mark=True))


def test_a_zero_filled_mark_of_an_interrupted_creation_is_replaced(tmp_path: Path) -> None:
    """The power failed during the very first start."""
    SyncMark.create(tmp_path / "synced", WriteCounts())
    zero(tmp_path / "synced", 0, PAGE_BYTES)
    with opened(tmp_path) as directory:
        assert directory.is_new


# Two write-ahead logs.


LOSSES: dict[str, Callable[[Path, int], None]] = {
    "hole": lambda log, at: zero(log, at, at - at % PAGE_BYTES + PAGE_BYTES),
    "zeros between records": lambda log, at: zero(log, at, log.stat().st_size),
    "ends between records": os.truncate,
    "ends inside a record": lambda log, at: os.truncate(log, at + 50),
}


@pytest.mark.parametrize("loss", LOSSES)
def test_a_loss_in_an_older_log_discards_the_newer_log(
    crashed: Crashed, tmp_path: Path, loss: str
) -> None:
    """The newer log is intact, but its writes follow the lost ones."""
    LOSSES[loss](with_two_logs(crashed, tmp_path / "d", LAST_SYNCED + 1), crashed.synced_bytes)
    crashed.assert_opens_with_entries_before(tmp_path / "d", crashed.synced_bytes)


@pytest.mark.parametrize("loss", LOSSES)
def test_a_receipt_in_the_newer_log_protects_the_older_log(
    crashed: Crashed, tmp_path: Path, loss: str
) -> None:
    """The same losses are rejected in synced data, although the mark is stale."""
    LOSSES[loss](with_two_logs(crashed, tmp_path / "d", LAST_SYNCED), crashed.ends[LAST_SYNCED - 1])
    assert_rejected_unchanged(tmp_path / "d", "writes that were synced")


@pytest.mark.system
def test_an_interrupted_repair_is_repeated(crashed: Crashed, tmp_path: Path) -> None:
    """The process dies between the truncations of two files."""
    path = tmp_path / "d"
    LOSSES["hole"](with_two_logs(crashed, path, LAST_SYNCED + 1), crashed.synced_bytes)
    program = (
        "import pathlib, sys; from anchor.storage import DataDirectory; "
        "DataDirectory.open(pathlib.Path(sys.argv[1]), sys.argv[2])"
    )
    environment = os.environ | {"ANCHOR_CRASH_AT": "repair.before:2"}
    result = subprocess.run(
        [sys.executable, "-c", program, path, NODE_ID], env=environment, check=False
    )
    assert result.returncode == -signal.SIGKILL
    shutil.copytree(path / "raft.db", path / "raft.db.trial")  # As an earlier crash may leave it.
    crashed.assert_opens_with_entries_before(path, crashed.synced_bytes)
    assert not list(path.rglob("*.trial"))


# Manifests and tables.


def flush(directory: DataDirectory, database: str) -> None:
    """Write the memtables of one database to tables, which adds a manifest edit."""
    if database == "raft.db":
        directory._database.families()[0].compact_range(None, None)
    else:
        directory.state.flush()


def applied(directory: DataDirectory, size_bytes: int) -> None:
    """Append, sync and apply an entry."""
    machine = StateMachine(directory.state)
    index = append(directory, size_bytes).index
    directory.log.sync()
    machine.apply(directory.log.entries(machine.applied_index + 1, index, 1 << 30))


@pytest.mark.costly
@pytest.mark.parametrize("database", ["raft.db", "state/00000001"])
@pytest.mark.parametrize("lost_sector", [0, 1])
def test_a_torn_manifest_edit_and_a_half_written_table_are_discarded(
    tmp_path: Path, database: str, lost_sector: int
) -> None:
    """The files from before the edit still hold the data."""
    path = tmp_path / "crashed"
    with as_after_a_crash(tmp_path / "live", path) as directory:
        directory.bootstrap("c", configuration())
        applied(directory, 100)
        flush(directory, database)
        applied(directory, 100)
    manifest = current_manifest(path / database)
    end = manifest.stat().st_size
    with manifest.open("ab") as file:
        file.write(HEADER.pack(1, 3 * SECTOR_BYTES, 1) + b"e" * 3 * SECTOR_BYTES)
    sector = end - end % SECTOR_BYTES + lost_sector * SECTOR_BYTES
    zero(manifest, max(end, sector), sector + SECTOR_BYTES)
    table = path / database / "000099.sst"
    table.write_bytes(bytes(PAGE_BYTES) + b"half a table")
    with opened(path) as directory:
        assert any(line.startswith(f"{manifest}: discarded") for line in directory.warnings)
        applied(directory, 100)
        assert StateMachine(directory.state).applied_index == 4
    assert not table.exists()


@pytest.mark.parametrize("database", ["raft.db", "state/00000001"])
def test_a_hole_in_synced_manifest_edits_is_rejected(tmp_path: Path, database: str) -> None:
    """The files that those edits replaced are gone."""
    path = tmp_path / "crashed"
    with as_after_a_crash(tmp_path / "live", path) as directory:
        directory.bootstrap("c", configuration())
        for _ in range(6):
            applied(directory, 100)
            flush(directory, database)
        directory.state.flush()
        directory.log.record_snapshot(directory.state_metadata())
        directory.log.drop_prefix(directory.log.last_index())
        directory.log.sync()
    SyncMark.create(path / "synced", STALE_MARK)
    manifest = current_manifest(path / database)
    intact = manifest.read_bytes()
    assert len(intact) > SECTOR_BYTES
    for start in range(0, len(intact) - 16, SECTOR_BYTES):
        manifest.write_bytes(intact)
        zero(manifest, start, start + SECTOR_BYTES)
        assert_rejected_unchanged(path, f"^{path / database}")


def test_a_background_sync_is_covered_by_the_mark_and_by_a_receipt(tmp_path: Path) -> None:
    """Neither covers the write that was made while the sync was in progress."""
    with opened(tmp_path / "d") as directory:
        directory.bootstrap("c", configuration())
        database: RaftDatabase = directory._database
        append(directory, 10)
        synced = database.counts
        if not directory.log.begin_sync():
            pytest.skip(UNSUPPORTED + "the kernel cannot sync in the background here")
        append(directory, 10)
        assert directory.log.synced_event is not None
        select.select([directory.log.synced_event], [], [])
        directory.log.end_sync()
        append(directory, 10)
        assert SyncMark.read(directory.path / "synced") == synced
        assert max(database.receipts_in(newest_log(directory.path))) == synced
