"""Tests of ``anchor.cluster.members``."""
