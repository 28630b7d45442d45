"""Takes, sends and receives Raft snapshots, truncates the log, and serves backup downloads."""
