"""Tests of points in history and of the paging of ``log`` and ``diff``."""
