"""Tests of ``anchor.backup``."""
