"""Tests of anchor.cli.serve."""
