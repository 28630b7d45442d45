"""Parses RocksDB's own files, to find damage that RocksDB ignores.

======================  ============================================================================
``write_ahead_log.py``  detects a missing write-ahead log, or a missing part of one
``record_file.py``      the framing of logs and manifests; detects wrong lengths
``unwritten.py``        finds the records that a power cut left partly unwritten
``manifest.py``         the live tables and the last sequence number that they hold
``current_log.py``      which write-ahead log holds the newest writes
``crc32c.py``           the checksum
======================  ============================================================================
"""
