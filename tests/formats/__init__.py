"""Tests of anchor.formats and anchor.cli.importer."""
