"""Executes committed commands against staged state. ``batch.py`` is the entry point."""
