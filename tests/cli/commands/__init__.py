"""Tests of anchor.cli.verbs."""
