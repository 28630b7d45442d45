"""Tests of ``anchor.soak.faults``."""
