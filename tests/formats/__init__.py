"""Tests of anchor.formats and anchor.importer."""
