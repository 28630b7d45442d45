"""Tests of anchor.cli.options."""
