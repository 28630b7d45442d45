"""Tests of ``anchor.cluster.harness``."""
