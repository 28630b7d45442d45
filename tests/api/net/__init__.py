"""Tests of ``anchor.api.net``."""
