"""Tests of anchor.runner."""
