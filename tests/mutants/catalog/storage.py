"""Faults in durability and in the detection of corruption."""

from __future__ import annotations

from tests.mutants.mutant import Mutant, Tested

STORAGE = (
    Mutant(
        "sync-without-fsync",
        "data is reported as durable while it is only in the page cache (Figure 2)",
        "storage/log/raft_database.py",
        "self._rocks.flush_wal(True)",
        "self._rocks.flush_wal(False)",
        Tested("tests/storage/log/test_sync.py::test_sync_calls_fsync_and_reports_its_failure"),
    ),
    Mutant(
        "sync-of-one-log-of-two",
        "data in an earlier write-ahead log is reported as durable after syncing only the newest",
        "storage/rocksdb_files/write_ahead_logs.py",
        "self._first <= number + 1 and",
        "self._first and",
        Tested(
            "tests/storage/log/test_background_sync.py"
            "::test_entries_reported_durable_are_in_the_synced_file"
        ),
    ),
    Mutant(
        "mark-covers-too-much",
        "the sync mark covers data written during the sync",
        "storage/log/rocks_log.py",
        "self._mark.record(counts)",
        "self._mark.record(self._database.counts)",
        Tested(
            "tests/storage/log/test_sync.py::test_sync_mark_excludes_writes_made_during_the_sync"
        ),
    ),
    Mutant(
        "damaged-log-is-cut",
        "a log that is corrupt in the middle is silently truncated there",
        "storage/rocks.py",
        "DBRecoveryMode.tolerate_corrupted_tail_records()",
        "DBRecoveryMode.point_in_time()",
        Tested(
            "tests/storage/rocksdb_files/test_write_ahead_log.py::test_flipped_byte_is_rejected_anywhere"
        ),
    ),
    Mutant(
        "torn-tail-rejected",
        "a node stays down after a power cut left a zero-filled page in an unsynced record",
        "storage/rocksdb_files/tails.py",
        "if content.count(0, start, stop) == stop - start:",
        "if content.count(0, start) == len(content) - start:",
        Tested(
            "tests/storage/test_torn_tails.py::test_a_hole_in_any_unsynced_page_is_discarded",
            "CorruptionError",
        ),
    ),
    Mutant(
        "hole-in-synced-data-is-discarded",
        "a node discards acknowledged writes behind a hole when the sync mark is stale",
        "storage/inspection.py",
        "max([synced, *database.receipts_in(log)])",
        "max([synced])",
        Tested(
            "tests/storage/test_torn_tails.py::test_a_hole_in_any_synced_page_is_rejected",
            "DID NOT RAISE",
        ),
    ),
    Mutant(
        "damaged-snapshot-is-installed",
        "a member installs a snapshot that differs from what was sent",
        "storage/snapshots.py",
        "if actual != file:",
        "if actual.name != file.name:",
        Tested(
            "tests/storage/snapshots/test_store.py::test_damaged_snapshot_is_not_installed_and_its_file_is_named",
            "CorruptionError",  # none, or one that says so too late
        ),
    ),
    Mutant(
        "checkpoint-lacks-blob-files",
        "a snapshot has no large values",
        "storage/state/checkpoint.py",
        "for number in parsed.blob_files}",
        "for number in ()}",
        Tested(
            "tests/storage/state/test_blobs.py::test_a_checkpoint_has_exactly_the_blob_files_in_use",
            "is missing",
        ),
    ),
    Mutant(
        "relocation-undoes-a-write",
        "a deleted record comes back when its blob file is relocated",
        "storage/state/database.py",
        "with self._write_lock:\n            current =",
        "with RLock():\n            current =",
        Tested(
            "tests/storage/state/test_blobs.py::test_a_relocation_never_undoes_a_concurrent_write"
        ),
    ),
    Mutant(
        "truncated-entries-come-back",
        "truncated entries reappear in the log after a restart (§5.3)",
        "storage/log/rocks_log.py",
        "for index in range(start, last + 1):\n                changes.delete_entry(index)",
        "for index in range(start, start + 1):\n                changes.delete_entry(index)",
        Tested("tests/storage/log/test_restart.py::test_overwritten_entries_do_not_come_back"),
    ),
)
