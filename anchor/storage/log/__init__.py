"""The Raft log and the hard state: ``rocks_log.py``, stored in ``raft_database.py``."""
