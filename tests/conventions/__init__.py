"""Tests of anchor.conventions."""
