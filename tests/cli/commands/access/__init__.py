"""Tests of ``anchor.cli.commands.access``."""
