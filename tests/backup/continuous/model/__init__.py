"""A model test of continuous backup: whatever a node reports as restorable restores exactly.

``world.py`` runs the real archiver, state machine, retention and restore on a real directory, in
virtual time. Only Raft, RocksDB and the child processes are left out. ``run.py`` draws the events
from a seed and checks the rule::

    python -m tests.backup.continuous.model --seeds 0:5000
"""
