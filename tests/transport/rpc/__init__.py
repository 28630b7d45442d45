"""Tests of ``anchor.transport.rpc``."""
