"""Tests of ``anchor.simulation.world``."""
