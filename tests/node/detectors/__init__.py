"""Tests of the fault detectors."""
