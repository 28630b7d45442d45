"""Simulated clients: key-value, etcd, watch, TTL, lease and lock clients."""
