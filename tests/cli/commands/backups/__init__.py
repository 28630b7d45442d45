"""Tests of ``anchor.cli.commands.backups``."""
