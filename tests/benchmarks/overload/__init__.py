"""Offers a cluster more requests than it can serve: ``python -m tests.benchmarks.overload``."""
