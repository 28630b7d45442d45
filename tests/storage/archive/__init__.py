"""Tests of anchor.backup.archive."""
