"""Finding the newest write-ahead log while RocksDB creates and deletes logs."""

from anchor.storage.rocksdb_files.write_ahead_logs import CurrentLog


def test_a_log_that_is_deleted_after_the_listing_is_not_used(tmp_path):
    vanished = tmp_path / "000055.log"
    vanished.symlink_to(tmp_path / "deleted")  # it is listed, but cannot be opened
    current = CurrentLog(tmp_path)
    current.wrote(1)
    assert not current.has_all_after(1)

    (tmp_path / "000056.log").touch()
    current.wrote(2)
    assert not current.has_all_after(1)
    assert current.has_all_after(2)
    current.close()
