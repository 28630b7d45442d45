"""Tests of ``anchor.cli.commands.monitor``."""
