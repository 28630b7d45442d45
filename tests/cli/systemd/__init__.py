"""Tests of anchor.cli.systemd."""
