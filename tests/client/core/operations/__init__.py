"""Tests of ``anchor.client.core.operations``."""
