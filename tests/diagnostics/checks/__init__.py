"""Tests of ``anchor.diagnostics.checks``."""
