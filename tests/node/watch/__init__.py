"""Tests of ``anchor.node.watch``."""
