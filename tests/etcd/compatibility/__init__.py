"""Tests of ``anchor.etcd.compatibility``."""
