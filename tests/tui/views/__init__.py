"""Tests of ``anchor.tui.views``."""
