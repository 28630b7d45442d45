"""Tests of ``register`` and ``services``."""
