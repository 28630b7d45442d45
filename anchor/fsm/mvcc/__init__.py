"""Stores and reads the MVCC history. :mod:`anchor.fsm.apply.history` writes and compacts it.

=====================  ====================================================
``records.py``         the format of history records and tombstones
``reader.py``          reads at old revisions, and replay of changes
``read_ahead.py``      a read-ahead buffer for sequential replay
``recent_changes.py``  an in-memory cache of the newest changes
``revision_bump.py``   the revision at which a restored cluster continues
=====================  ====================================================
"""
