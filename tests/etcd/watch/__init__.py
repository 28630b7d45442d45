"""Tests of ``anchor.etcd.watch``."""
