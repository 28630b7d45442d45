"""Reads RocksDB's own files, to find damage that RocksDB passes over.

======================  ============================================================================
``write_ahead_log.py``  whether any write-ahead log, or a part of one, is missing
``record_file.py``      the framing of logs and manifests; finds lengths that are wrong
``unwritten.py``        finds the records that a power cut left partly unwritten
``manifest.py``         which tables there are, and up to which change they hold everything
``current_log.py``      which write-ahead log the newest writes went to
``crc32c.py``           the checksum
======================  ============================================================================
"""
