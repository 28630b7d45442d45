"""Tests of ``anchor.cluster.operations``."""
