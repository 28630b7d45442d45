"""Tests of etcd's API: against a store, against real clients, and compared with etcd."""
