"""Tests of ``anchor.fuzzing.support``."""
