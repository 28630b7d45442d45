"""Tests with etcd's clients and the programs that use it, and comparisons with a real etcd."""
