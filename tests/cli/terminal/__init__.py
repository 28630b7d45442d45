"""Tests of anchor.cli.terminal."""
