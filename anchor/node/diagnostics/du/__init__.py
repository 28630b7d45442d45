"""Measures what takes the space: ``meter.py`` scans the keys, and ``tally.py`` adds them up."""
