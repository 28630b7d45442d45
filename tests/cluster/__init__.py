"""Tests of real clusters: real processes, disks and sockets.

``processes.py`` starts nodes, ``harness/`` has load generators, checkers and fault injection, and
``shims/`` has the libraries that are preloaded into nodes. ``counters.py``, ``crash.py``,
``kill.py`` and ``membership.py`` are long-running campaigns, started with ``python -m``. The other
directories have the tests, by topic.
"""
