"""Tests of real clusters: real processes, disks and sockets.

``counters.py``, ``crash.py``, ``kill.py`` and ``membership.py`` are long-running campaigns, started
with ``python -m``. The directories have the tests, by topic. ``tests/support/cluster`` starts the
nodes.
"""
