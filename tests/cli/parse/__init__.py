"""Tests of anchor.cli.parse."""
