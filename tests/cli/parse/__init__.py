"""Tests of anchor.cli.plan."""
