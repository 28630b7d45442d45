"""Tests of ``anchor.reports``."""
