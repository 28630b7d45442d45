"""Tests of anchor.cli.config."""
