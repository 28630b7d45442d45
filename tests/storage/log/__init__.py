"""Tests of ``anchor.storage.log``."""
