"""Scheduled backups, written to a directory that is either shared by all nodes or local to each.

The nodes need no agreement: each one checks its directory and which peers are up. The first voter
in name order takes the backups, so that local directories hold one complete series and not
fragments. It need not be the leader, because a backup costs very little. The schedule is derived
from the existing files, so restarts do not affect it. If two nodes ever take a backup at the same
time, the only result is an extra file.

A separate process with the lowest priority writes the backup from a snapshot (hard links). Neither
a large data set nor a hung directory can therefore block the node or delay its shutdown.

====================  ==============================================================================
``options.py``        the backup settings
``scheduler.py``      the greenlet that decides when to take a backup, and starts it
``assignment.py``     which node takes the next backup
``directory.py``      file names, directory listing and retention
``launcher.py``       starts the worker process and reads its progress reports
``worker.py``         the worker process; it imports nothing else from ``anchor.node``
``subprocess_io.py``  runs a Python script as a child process, with a line protocol
``failures.py``       the current failures, each logged once
====================  ==============================================================================
"""
