"""Fault injection. ``catalog.py`` lists the faults, and ``lanes.py`` injects them."""
