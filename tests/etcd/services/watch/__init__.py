"""Tests of etcd's Watch service."""
