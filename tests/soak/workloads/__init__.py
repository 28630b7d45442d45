"""The native workloads: key-value clients, watchers, lock holders and TTL services."""
