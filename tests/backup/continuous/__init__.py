"""Tests of anchor.backup.continuous."""
