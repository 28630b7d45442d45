"""Tests of ``anchor.transport.incoming``."""
