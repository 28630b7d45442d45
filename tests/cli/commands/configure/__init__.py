"""Tests of ``anchor.cli.commands.configure``."""
