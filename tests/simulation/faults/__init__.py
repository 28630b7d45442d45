"""Tests of ``anchor.simulation.faults``."""
