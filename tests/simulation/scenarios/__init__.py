"""Tests of ``anchor.simulation.scenarios``."""
