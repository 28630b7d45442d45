"""Tests of anchor.cli.process."""
