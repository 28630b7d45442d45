"""Tests of ``anchor.api.auth``."""
