"""Tests of ``anchor.cluster.failover``."""
