"""Tests of ``anchor.client.config``."""
