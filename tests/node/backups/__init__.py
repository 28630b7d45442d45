"""Tests of anchor.node.backups."""
