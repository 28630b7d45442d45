"""Tests of ``anchor.cluster.clients``."""
