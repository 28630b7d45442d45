"""Faults in durability and in the detection of corruption."""

from __future__ import annotations

from tests.mutants.mutant import Mutant, Tested

_PADDED = "tests/storage/test_padded_tails.py::"
_CURRENT = "tests/storage/rocksdb_files/test_current_log.py::"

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
        "failed-sync-is-acknowledged",
        "a follower acknowledges an entry before it checks the result of the fsync",
        "node/node.py",
        "seconds = self._log_syncer.result()\n        number = self.replica.end_sync()",
        "number = self.replica.end_sync()\n        self.loop.step()\n"
        "        seconds = self._log_syncer.result()",
        Tested(
            "tests/cluster/storage/test_disks.py"
            "::test_follower_does_not_acknowledge_an_entry_whose_fsync_failed",
            "the write was acknowledged",
        ),
    ),
    Mutant(
        "sync-of-one-log-of-two",
        "data in an earlier write-ahead log is reported as durable after syncing only the newest",
        "storage/rocksdb_files/current_log.py",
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
        "a node stays down after a power cut left a zero-filled sector in a manifest",
        "storage/rocksdb_files/tails.py",
        "if content.count(0, start, stop) == stop - start:",
        "if content.count(0, start) == len(content) - start:",
        Tested(
            "tests/storage/test_torn_tails.py::test_a_torn_manifest_edit_and_a_half_written_table_are_discarded",
            "CorruptionError",
        ),
    ),
    Mutant(
        "padding-is-a-tail",
        "zeros at the end of an older log discard a synced write in the newer log",
        "storage/rocksdb_files/tails.py",
        "return len(content) if has_padding else end",
        "return end",
        Tested(
            _PADDED
            + "test_zeros_at_the_end_of_an_older_log_keep_the_one_synced_write_of_the_newer",
            "ends at another entry",
        ),
    ),
    Mutant(
        "zeroed-log-is-padding",
        "a log that has lost all its records is taken for padding",
        "storage/rocksdb_files/tails.py",
        "end > 0 and content",
        "content",
        Tested(_PADDED + "test_an_older_log_of_only_zeros_is_torn"),
    ),
    Mutant(
        "gap-behind-padding-is-kept",
        "a node stays down if an older log has lost unsynced records to zeros",
        "storage/rocksdb_files/tails.py",
        "batches[0][0] > next_sequence",
        "False",
        Tested(
            "tests/storage/test_torn_tails.py::test_a_loss_in_an_older_log_discards_the_newer_log",
            "CorruptionError",
        ),
    ),
    Mutant(
        "half-filled-page-rejected",
        "a node stays down if the disk has read a page while a write was filling it",
        "storage/rocksdb_files/tails.py",
        "0 in (fragment[0], fragment[-1], *sector_ends)",
        "not any(fragment)",
        Tested(_PADDED + "test_the_disk_may_read_a_page_while_a_write_fills_it"),
    ),
    Mutant(
        "wrong-length-is-a-tear",
        "a synced record with a damaged length is discarded",
        "storage/rocksdb_files/tails.py",
        "block_end], crc) is not None:",
        "block_end], crc) == -1:",
        Tested(_PADDED + "test_a_wrong_length_of_the_last_record_is_rejected", "DID NOT RAISE"),
    ),
    Mutant(
        "flipped-bit-is-a-tear",
        "a synced record with zeros and a flipped bit is discarded",
        "storage/rocksdb_files/tails.py",
        "flipped is None or not fragment[flipped]",
        "True",
        Tested(_PADDED + "test_a_flipped_bit_in_the_last_record_is_no_tear"),
    ),
    Mutant(
        "short-first-fragment-is-a-tear",
        "a synced record is discarded if a flipped bit makes it the start of a longer one",
        "storage/rocksdb_files/tails.py",
        "elif end < block_end:",
        "elif False:",
        Tested(_PADDED + "test_a_flipped_bit_in_the_last_record_is_no_tear"),
    ),
    Mutant(
        "padding-passes-as-a-record",
        "a write to a new log is reported as durable after a sync of the old one",
        "storage/rocksdb_files/current_log.py",
        "if not kind:\n                return None",
        "if not kind:\n                return position",
        Tested(_CURRENT + "test_a_write_to_a_new_log_is_not_looked_for_in_the_old_padding"),
    ),
    Mutant(
        "padding-passes-as-growth",
        "the node's own zeros are taken for a write that has gone to a new log",
        "storage/rocksdb_files/current_log.py",
        "_PAGE)\n        self._size_bytes = os.lseek(self.file, 0, os.SEEK_END)",
        "_PAGE)",
        Tested(_CURRENT + "test_a_write_to_a_new_log_is_not_looked_for_in_the_old_padding"),
    ),
    Mutant(
        "padded-older-log-stays",
        "after a kill, an earlier release takes an older log's padding for a torn write",
        "storage/rocksdb_files/current_log.py",
        "if self._newest() != self._path:",
        "if False:",
        Tested(_CURRENT + "test_the_log_may_be_switched_just_before_it_is_padded"),
    ),
    Mutant(
        "record-ends-at-its-first-fragment",
        "the rest of a record is taken for a write that has gone to a new log",
        "storage/rocksdb_files/current_log.py",
        "if kind in (FULL, LAST):",
        "if kind:",
        Tested(_CURRENT + "test_a_record_is_found_after_any_end_of_a_block"),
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
