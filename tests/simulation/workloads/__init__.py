"""Tests of ``anchor.simulation.workloads``."""
