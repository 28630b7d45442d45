"""Tests of the planned writes: ``undo``, ``revert``, ``import`` and ``copy``."""
