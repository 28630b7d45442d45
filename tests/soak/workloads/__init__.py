"""Tests of ``anchor.soak.workloads``."""
