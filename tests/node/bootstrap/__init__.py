"""Tests of ``anchor.node.bootstrap``."""
