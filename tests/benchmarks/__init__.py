"""Benchmarks. Each top-level module is a command; ``__main__`` compares anchor with etcd.

``harness`` holds what the commands share, and ``publishing`` generates the performance page.
"""
