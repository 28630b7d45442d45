"""Tests of ``anchor.cluster.storage``."""
