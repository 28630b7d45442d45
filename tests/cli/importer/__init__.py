"""Tests of ``anchor.cli.importer``."""
