"""Tests of ``anchor.transport.outgoing``."""
