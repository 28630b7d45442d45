"""Tests of ``anchor.etcd.grpc``."""
