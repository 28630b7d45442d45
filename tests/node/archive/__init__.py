"""Tests of anchor.node.archive."""
