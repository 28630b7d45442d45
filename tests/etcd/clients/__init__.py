"""Tests of ``anchor.etcd.clients``."""
