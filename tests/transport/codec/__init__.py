"""Tests of ``anchor.transport.codec``."""
