"""Tests of ``anchor.cli.commands.installation``."""
