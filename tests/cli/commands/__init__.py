"""Tests of anchor.cli.commands."""
