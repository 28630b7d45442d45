"""Tests of ``anchor.storage.backup``."""
