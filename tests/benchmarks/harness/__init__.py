"""Shared parts of the benchmarks: the stores under test, load generators and the report."""
