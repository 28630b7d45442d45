"""Tests of ``anchor.tui.model``."""
