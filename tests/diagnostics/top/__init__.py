"""Tests of top."""
