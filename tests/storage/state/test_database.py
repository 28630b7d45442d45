"""The state's RocksDB database."""

from __future__ import annotations

import itertools
import os
import re
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from anchor.fsm import StateMachine, Write
from anchor.fsm.mvcc.records import history_key, tombstone_key
from anchor.storage import CorruptionError, RocksState, StorageError
from anchor.storage.rocksdb_files.manifest import read_manifest
from anchor.storage.state import checkpoint, database
from anchor.system import cgroup_limits
from tests.support.fsm.entries import command, entry_of, put
from tests.support.scale import scaled
from tests.support.storage.builders import copy_at_rest, table_linker
from tests.support.waiting import eventually


@pytest.fixture
def state(tmp_path: Path) -> Iterator[RocksState]:
    """Yield an empty state."""
    state = RocksState(tmp_path / "state", create=True)
    yield state
    state.close()


def test_write_applies_puts_and_deletions_together(state: RocksState) -> None:
    state.write({b"a": b"1", b"b": b"", b"c": b"3"})
    state.write({b"a": None, b"d": None, b"c": b"4"})
    assert [state.get(key) for key in (b"a", b"b", b"c", b"d")] == [None, b"", b"4", None]


def test_get_many_matches_get_in_request_order(state: RocksState) -> None:
    state.write({b"a": b"1", b"b": b"", b"c": b"3"})
    state.flush()
    state.write({b"c": None, b"d": b"4"})
    keys = [b"d", b"x", b"a", b"b", b"a", b"c"]
    assert state.get_many(keys) == [state.get(key) for key in keys]
    assert state.get_many(keys) == [b"4", None, b"1", b"", b"1", None]


def test_iteration_is_in_order_and_ends_with_the_prefix(state: RocksState) -> None:
    keys = [b"k", b"k\x00", b"kk", b"k\xff\xff"]
    state.write({key: key for key in [*keys, b"j", b"l"]})
    assert list(state.iterate(b"k")) == [(key, key) for key in keys]
    assert list(state.iterate(b"x")) == []
    assert len(list(state.iterate(b""))) == 6


def test_crash_rolls_data_and_applied_index_back_to_the_last_flush(tmp_path: Path) -> None:
    state = RocksState(tmp_path / "state", create=True)
    machine = StateMachine(state)
    for index in range(1, 20):
        machine.apply([command(index, put(b"k", b"%d" % index))])
        if index == 12:
            state.flush()
    copy_at_rest(tmp_path / "state", tmp_path / "copy")
    state.close()
    for path, index in ((tmp_path / "copy", 12), (tmp_path / "state", 19)):
        reopened = RocksState(path)
        machine = StateMachine(reopened)
        result = machine.get(b"k")
        reopened.close()
        assert result is not None
        assert (machine.applied_index, result.value, result.mod_index) == (
            index,
            b"%d" % index,
            index,
        )


def test_checkpoint_holds_the_flushed_data_and_is_independent(
    state: RocksState, tmp_path: Path
) -> None:
    state.write({b"k": b"1"})
    state.flush()
    state.checkpoint(tmp_path / "checkpoint", table_linker())
    state.write({b"k": b"2"})
    copy = RocksState(tmp_path / "checkpoint")
    assert copy.get(b"k") == b"1"
    copy.close()
    with pytest.raises(StorageError):
        state.checkpoint(tmp_path / "checkpoint", table_linker())


@pytest.mark.system
@pytest.mark.parametrize("copying", [False, True], ids=["links", "copies"])
def test_checkpoint_is_complete_despite_concurrent_flushes_and_compactions(
    state: RocksState,
    tmp_path: Path,
    copying: bool,  # noqa: FBT001 - a parameter of the test
) -> None:
    stop = threading.Event()

    def write() -> None:
        for number in itertools.count(1):
            state.write({b"%d" % (number % 50): bytes(1000), b"count": b"%d" % number})
            if number % 10 == 0:
                state.flush()
            if number % 200 == 0:
                state.compact()
            if stop.is_set():
                return

    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write)
        try:
            for number in range(scaled(30)):
                state.flush()
                min_count = int(state.get(b"count") or 0)
                state.flush()
                state.checkpoint(tmp_path / str(number), table_linker(copying=copying))
                copy = RocksState(tmp_path / str(number), read_only=True)
                count = int(copy.get(b"count") or 0)
                keys = sum(1 for _ in copy.iterate(b""))
                copy.close()
                assert count >= min_count
                assert keys == min(count, 50) + bool(count)
        finally:
            stop.set()
        writing.result()


def test_checkpoint_retries_if_a_table_was_replaced_and_names_a_lost_one(
    state: RocksState, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for value in (b"1", b"2"):
        state.write({b"a": value, b"b": value})
        state.flush()

    def read_and_compact(path: Path) -> object:
        monkeypatch.setattr(checkpoint, "read_manifest", read_manifest)
        parsed = read_manifest(path)
        state.compact()
        eventually("the old tables are gone", lambda: len(list(state.path.glob("*.sst"))) == 1)
        return parsed

    monkeypatch.setattr(checkpoint, "read_manifest", read_and_compact)
    state.checkpoint(tmp_path / "checkpoint", table_linker())
    copy = RocksState(tmp_path / "checkpoint", read_only=True)
    assert list(copy.iterate(b"")) == [(b"a", b"2"), (b"b", b"2")]
    copy.close()
    assert len(list((tmp_path / "checkpoint").glob("*.sst"))) == 1

    (table,) = state.path.glob("*.sst")
    table.unlink()
    with pytest.raises(CorruptionError, match=f"{table.name}: is missing"):
        state.checkpoint(tmp_path / "another", table_linker())


def test_reopened_state_still_writes_bloom_filters(tmp_path: Path) -> None:
    for tables_written, create in enumerate((True, False), start=1):
        state = RocksState(tmp_path / "state", create=create)
        state.write({b"new" if create else b"again": b"1"})
        state.flush()
        rocks = state.family()
        tables = rocks.property_value("rocksdb.aggregated-table-properties") or ""
        result = re.search("# entries for filter=(\\d+)", tables)
        assert result
        assert int(result[1]) == tables_written
        del rocks
        state.close()


def test_filters_stay_in_memory_outside_the_block_cache(state: RocksState) -> None:
    """They take ten bits per key."""
    state.write({b"%d" % number: b"" for number in range(10_000)})
    state.flush()
    held_bytes = state.family().property_int_value("rocksdb.estimate-table-readers-mem")
    assert held_bytes
    assert 12_500 <= held_bytes < 20_000


def test_missing_state_is_not_created_by_opening(tmp_path: Path) -> None:
    with pytest.raises(StorageError):
        RocksState(tmp_path / "state")
    assert not (tmp_path / "state" / "CURRENT").exists()


def test_cache_does_not_grow_with_the_history(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(database, "_MIN_BYTES", 1000)
    monkeypatch.setattr(database, "_MEMORY_SHARE", 2**60)
    state = RocksState(tmp_path / "state", create=True)
    state.write({b"k%d" % number: b"" for number in range(100)})
    state.flush()
    for revision in range(500):
        state.write({history_key(revision): b"", tombstone_key(b"klock", revision): b""})
    state.flush()
    assert _cache_capacity(state) == 12_800
    state.close()


def test_cache_capacity_follows_the_record_count_and_not_their_size(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(database, "_MIN_BYTES", 1000)
    monkeypatch.setattr(database, "_MEMORY_SHARE", 2**60)
    state = RocksState(tmp_path / "state", create=True)
    assert _cache_capacity(state) == 1000
    state.write({b"%d" % number: bytes(10_000) for number in range(100)})
    state.flush()
    assert _cache_capacity(state) == 12_800
    state.close()
    state = RocksState(tmp_path / "state")
    assert _cache_capacity(state) == 12_800
    state.close()


@pytest.mark.parametrize(
    ("limit", "cached_mib"), [("max", 1024), ("1073741824", 64), ("1000000", 16), (None, 1024)]
)
def test_cache_is_limited_to_a_sixteenth_of_the_containers_memory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit: str | None, cached_mib: int
) -> None:
    pages = {"SC_PAGE_SIZE": 4096, "SC_PHYS_PAGES": 64 << 18}
    monkeypatch.setattr("os.sysconf", pages.__getitem__)
    monkeypatch.setattr(cgroup_limits, "_GROUPS", tmp_path)
    if limit is not None:
        (tmp_path / "memory.max").write_text(f"{limit}\n")
    monkeypatch.setattr(RocksState, "key_count", lambda _: 1_000_000_000)
    state = RocksState(tmp_path / "state", create=True)
    assert _cache_capacity(state) == cached_mib << 20
    state.close()


@pytest.mark.parametrize(
    ("memory_gib", "cached_mib"), [(0.5, 32), (24, 64), (96, 256), (512, 1024)]
)
def test_cache_grows_with_the_machines_memory(tmp_path, monkeypatch, memory_gib, cached_mib):
    monkeypatch.setattr(database, "memory_bytes", lambda: int(memory_gib * 2**30))
    state = RocksState(tmp_path / "state", create=True)
    assert _cache_capacity(state) == cached_mib << 20
    state.close()


def _cache_capacity(state: RocksState) -> int | None:
    return state.family().property_int_value("rocksdb.block-cache-capacity")


@pytest.mark.system
@pytest.mark.parametrize("keys_at_once", [1, 100])
@pytest.mark.parametrize("is_queue", [False, True])
def test_tables_with_many_tombstones_are_compacted(
    state: RocksState, keys_at_once: int, *, is_queue: bool
) -> None:
    """Otherwise every listing would have to skip them.

    This must work although each deletion adds a history record, for both old and short-lived keys.
    """
    machine = StateMachine(state)
    keys = [b"job%06d" % number for number in range(1000)]
    groups = [keys[at : at + keys_at_once] for at in range(0, len(keys), keys_at_once)]
    writes = [[Write(key, b"1") for key in group] for group in groups]
    deletions = [[Write(key, None) for key in group] for group in groups]
    interleaved = [commands for both in zip(writes, deletions, strict=True) for commands in both]
    half = len(interleaved) // 2  # a single table would not be compacted
    for entries in (interleaved[:half], interleaved[half:]) if is_queue else (writes, deletions):
        for commands in entries:
            machine.apply([entry_of(machine.applied_index + 1, *commands, has_revisions=True)])
        machine.flush()
        state.flush()

    def is_merged() -> bool:
        tables = state.family().property_value("rocksdb.aggregated-table-properties") or ""
        return "# deletions=0;" in tables

    eventually("the deletions are gone", is_merged)
    assert machine.get(keys[0]) is None


def test_slices_cover_all_keys_and_have_about_the_requested_size(state: RocksState) -> None:
    for part in range(8):  # 8 tables, one after the other
        state.write({b"%d-%d" % (part, number): os.urandom(1000) for number in range(100)})
        state.flush()
    ends: list[bytes | None] = [None]
    while (end := state.end_of_slice(ends[-1], 250_000)) is not None:
        assert end > (ends[-1] or b"")
        ends.append(end)
    assert ends == [None, b"2-0", b"4-0", b"6-0"]
    assert state.end_of_slice(None, 1 << 30) is None
    state.write({b"%d-%d" % (part, number): None for part in range(8) for number in range(100)})
    for start, end in itertools.pairwise([*ends, None]):
        state.compact(start, end)
    assert state.table_bytes() < 10_000


def test_scan_yields_each_record_from_its_start_once(state: RocksState) -> None:
    records = {b"%03d" % number: os.urandom(number) for number in range(300)}
    state.write(records)
    state.flush()
    state.write({b"100": None, b"300": b""})
    for start in (b"", b"099", b"100", b"300", b"4"):
        assert list(state.scan(start)) == list(state.iterate(b"", start))
    assert len(list(state.scan(b""))) == len(records)


def test_scan_reports_a_damaged_block_instead_of_ending_early(state: RocksState) -> None:
    state.write({b"%04d" % number: os.urandom(100) for number in range(1000)})
    state.flush()
    (table,) = state.path.glob("*.sst")
    with table.open("r+b") as file:
        file.seek(50_000)
        file.write(bytes(64))
    found: list[tuple[bytes, bytes]] = []
    with pytest.raises(CorruptionError):
        found.extend(state.scan(b""))
    assert 0 < len(found) < 1000
