"""Continuous backup: copies committed log entries to the backup location, as segments.

Start at ``archiver.py``.

The nodes need no agreement, because committed entries are the same everywhere and overlapping
segments are harmless. The first live voter uploads what is missing, and the others step in one
after another if the archive does not advance (``turns.py``). Nodes with separate local
directories therefore each write a whole archive.

Before a node adds to an archive, it checks that it has the node's own history (``comparison.py``).
If not, it starts a new timeline with a full backup (``timeline.py``). ``restore_check.py``
regularly proves that the result restores.

The Raft log is the only queue. A node keeps the entries that are not archived yet, within a bound
(``backlog.py``). If no node has the next entry any more, one records a gap and takes a full backup.

A child process (``worker.py``) compresses, encrypts and does all I/O, so a hung location blocks
neither the node nor its shutdown. :mod:`anchor.backup.segments` defines what it writes.
"""
