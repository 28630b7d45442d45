"""Tests of etcd's API. ``tests/compatibility`` compares it with etcd, and runs its clients."""
