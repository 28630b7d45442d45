"""Tests of anchor.cli.serve.systemd."""
