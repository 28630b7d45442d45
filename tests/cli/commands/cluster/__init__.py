"""Tests of ``anchor.cli.commands.cluster``."""
