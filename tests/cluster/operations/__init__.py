"""Metrics and systemd integration."""
