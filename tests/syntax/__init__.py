"""Tests of anchor.syntax."""
