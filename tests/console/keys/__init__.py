"""Tests of the Keys and History views."""
