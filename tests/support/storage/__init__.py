"""Logs and data directories, shared by several test directories."""
