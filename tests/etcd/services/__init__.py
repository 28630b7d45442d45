"""Tests of ``anchor.etcd.services``."""
