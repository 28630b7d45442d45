"""Tests of ``anchor.fuzzing.mutators``."""
