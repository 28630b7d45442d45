"""Tests of anchor.api.history."""
