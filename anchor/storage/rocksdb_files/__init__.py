"""Parses RocksDB's write-ahead logs and manifests, to find damage that RocksDB ignores."""
