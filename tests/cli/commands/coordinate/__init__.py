"""Tests of ``anchor.cli.commands.coordinate``."""
