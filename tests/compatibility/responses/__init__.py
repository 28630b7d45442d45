"""Tests that compare anchor's behaviour with etcd's."""
