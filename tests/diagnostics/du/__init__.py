"""Tests of du."""
