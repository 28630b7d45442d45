"""Tests of ``undo`` and ``revert``."""
