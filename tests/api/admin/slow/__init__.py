"""Tests of slow."""
