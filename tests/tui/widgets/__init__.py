"""Tests of ``anchor.tui.widgets``."""
