"""Tests of ``anchor.cli.commands.load_save``."""
