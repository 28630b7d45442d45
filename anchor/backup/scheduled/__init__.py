"""Scheduled backups, written to S3 or to a directory that is shared or local to each node.

The nodes need no agreement: each one checks its directory and which peers are up. The first voter
in name order takes the backups, so that local directories hold one complete series and not
fragments. It need not be the leader, because a backup costs very little. The schedule is derived
from the existing files, so restarts do not affect it. If two nodes ever take a backup at the same
time, the only result is an extra file.

A low-priority process (``worker.py``) writes the backup from a snapshot (hard links). Neither
a large data set nor a hung directory can therefore block the node or delay its shutdown.

Start at ``scheduler.py``. ``assignment.py`` decides which node takes a backup, ``listing.py`` lists
the existing ones, ``retention.py`` deletes the expired ones, ``encryption.py`` chooses the
recipients, and ``failures.py`` records what failed.
"""
