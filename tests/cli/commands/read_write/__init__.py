"""Tests of ``anchor.cli.commands.read_write``."""
