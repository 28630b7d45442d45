"""Tests of ``anchor.api.kv``."""
