"""Tests of ``log``, ``diff`` and ``--at``."""
