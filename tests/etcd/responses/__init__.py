"""Tests of ``anchor.etcd.responses``."""
