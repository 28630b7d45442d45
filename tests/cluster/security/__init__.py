"""Tests of ``anchor.cluster.security``."""
