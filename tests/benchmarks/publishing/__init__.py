"""Turns benchmark results into the tables, sentences and chart of the performance page."""
