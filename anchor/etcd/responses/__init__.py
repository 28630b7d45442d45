"""Builds KV responses in bounded memory, however many keys they have. Start at ``large.py``."""
