"""Tests of ``anchor.cli.usage``."""
