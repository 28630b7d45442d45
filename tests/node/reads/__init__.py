"""Tests of ``anchor.node.reads``."""
