"""Tests of ``anchor.linearizability.report``."""
