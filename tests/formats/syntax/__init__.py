"""Tests of ``anchor.formats.syntax``."""
