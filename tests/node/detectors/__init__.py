"""Tests of ``anchor.node.detectors``."""
