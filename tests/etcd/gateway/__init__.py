"""Tests of ``anchor.etcd.gateway``."""
