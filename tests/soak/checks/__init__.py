"""Tests of ``anchor.soak.checks``."""
