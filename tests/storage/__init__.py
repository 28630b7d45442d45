"""Tests of anchor.storage."""
