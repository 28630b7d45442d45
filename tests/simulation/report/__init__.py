"""Tests of ``anchor.simulation.report``."""
