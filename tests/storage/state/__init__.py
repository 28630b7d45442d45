"""Tests of ``anchor.storage.state``."""
