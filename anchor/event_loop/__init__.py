"""Shares a node's event loop fairly. Any long loop must yield through ``yielding.py``."""
