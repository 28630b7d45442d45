"""Tests of ``anchor.cli.commands.discover``."""
