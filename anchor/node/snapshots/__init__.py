"""Raft snapshots, log compaction, and full reads of the state for clients.

=================  =================================================================================
``snapshots.py``   takes snapshots, keeps those in use, and truncates the log
``compaction.py``  when a snapshot is due, and how much of the log is kept
``sending.py``     sends a snapshot to a member that needs entries which the log has dropped
``receiving.py``   receives and verifies a snapshot from the leader
``backups.py``     backups and exports that clients are downloading
=================  =================================================================================
"""
