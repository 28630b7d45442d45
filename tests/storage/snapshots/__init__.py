"""Tests of ``anchor.storage.snapshots``."""
