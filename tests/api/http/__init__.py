"""Tests of ``anchor.api.http``."""
