"""Tests of ``anchor.testing`` and its pytest plugin."""
