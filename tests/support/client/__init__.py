"""Fake nodes and adapters, shared by several test directories."""
