"""Tests of anchor.cli.remote."""
