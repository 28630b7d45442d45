"""Thousands of idle hosts, each with its own client and lease."""
