"""Tests of ``anchor.api.admin``."""
