"""Tests of anchor.cli.importers."""
