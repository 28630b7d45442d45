"""Tests of ``anchor.fuzzing.targets``."""
