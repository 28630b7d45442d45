"""Backup, restore and disaster recovery. :mod:`anchor.node.backups` has the backup schedule.

========================  ==========================================================================
``file_format.py``        the backup file format
``writer.py``             reads a consistent backup from a state that keeps changing
``reader.py``             reads and verifies a backup file
``restore.py``            creates the data directory of a new cluster from a backup
``recovery.py``           restarts a cluster from one survivor after a permanent loss of quorum
``force_new_cluster.py``  the first log entries after a restore or a recovery
========================  ==========================================================================
"""
