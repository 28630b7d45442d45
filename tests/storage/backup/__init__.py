"""Tests of ``anchor.backup.files``."""
