"""The state machine's RocksDB database, its block cache and its checkpoints."""
