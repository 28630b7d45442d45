"""Backups: full backups, the continuous archive, and restoring from either.

Each row imports only those below it. A node runs the first two, and passes them what they need as a
``Host`` (``scheduled/host.py``). The command line uses the others.

=====================  =============================================================================
``continuous/``        copies the log to the location, and checks regularly that the result restores
``scheduled/``         takes full backups on a schedule, and applies retention
``replay/``            rebuilds a past state from a full backup and the segments after it
``recovery.py``        ``recover``, which restarts a cluster from one member's data
``rehearsal.py``       tries a recovery on a copy, and finds an entry that cannot be applied
``new_history.py``     the first log entries of a restored or recovered cluster
``segment_writer.py``  writes segments and gap records
``restore.py``         restores a full backup
``file_writer.py``     produces a full backup from a node's state
``survey.py``          finds out how far a timeline reaches
``timelines.py``       timelines and their markers
``file_format.py``     the format of a full backup
``segments.py``        the format and the names of segments and gap records
``checksums.py``       the lists of the checksums of encrypted objects
``locations/``         directories and S3, and encryption
=====================  =============================================================================
"""
