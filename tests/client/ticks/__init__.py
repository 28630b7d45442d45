"""Tests of schedules and their records."""
