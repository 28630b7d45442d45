"""Tests of backup locations and their encryption."""
