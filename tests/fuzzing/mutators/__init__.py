"""Generators of new inputs: byte-level, format-aware, and Raft messages."""
