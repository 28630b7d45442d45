"""Delivers configuration to any program: ``export --format``, ``exec``, ``sync`` and ``rollout``.

They are one pipeline. A *source* (``source.py``) reads the keys of some prefixes at one revision. A
*renderer* is a pure function that turns them into bytes, files or variables. A *target*
(``target.py``) hands the result to a program, as a file or as its environment.

The reconciler (``reconciler.py``) compares the desired content with the actual one, and never
reacts to single events. A restart, a compaction or a lost event therefore needs no code of its own.
A rollout makes the reconcilers of many hosts take turns.
"""
