"""Tests of anchor.storage.archive."""
