"""anchor: a strongly consistent key-value store on Raft."""
