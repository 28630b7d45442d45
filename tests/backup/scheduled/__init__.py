"""Tests of anchor.backup.scheduled."""
