"""Tests with other people's etcd clients."""
