"""Tests of anchor.formats."""
