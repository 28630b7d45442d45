"""A node of the cluster: the greenlets that drive the core, and what clients may ask of it.

The caller, :mod:`anchor.cli`, in order
=======================================

1. Monkey-patch with gevent, before anything here is imported.
2. ``open_node(settings, fatal, version)`` opens the data directory, binds the peer port and starts
   the node. Whatever cannot be mended by waiting raises a ``StorageError`` or ``TransportError``
   whose text is the line for the operator.
3. Serve clients: ``write``, ``read``, ``status``, ``watches``, and what ``membership`` offers. Each
   blocks the calling greenlet at most for the timeout it is given and raises a :class:`NodeError`.
4. ``stop(grace_seconds)``. If ``fatal(line)`` was called meanwhile, the node has stopped taking
   part already: say the line, and exit with 1.

The files
=========

==================  ================================================================================
``startup.py``      makes a node from its settings; ``parts.py`` lists what it is made of
``node.py``         the greenlets, and which does what
``serving.py``      the calls of clients: write, read, list (``listing.py``), back up
``together.py``     the same for many at a time: front processes, and ``among_others.py``
``consistency.py``  how fresh a read has to be
``listener.py``     receives what other nodes send, and calls the part that deals with it
``forwarding.py``   passes writes and reads on to the leader, and takes those of others as leader
``renewals.py``     renews sessions and leases from the leader's result
``apply_stall.py``  detects that the node cannot apply, and fails its requests
``disk.py``         syncs the log in a native thread or in the kernel
``gathering.py``    when the next round of writes or reads begins; so does ``idling.py``
``distance.py``     has rounds overlap where members are far apart
``space.py``        free disk space and the quota: which writes are refused
``storage_load.py`` the backlog of the databases, for back-pressure
``shortage.py``     what is done about it, with ``tidying.py`` and ``thrift.py``
``reclamation.py``  returns the disk space of deleted and overwritten data
``watches.py``      tells those who follow changes; ``out_of_touch.py`` sends them elsewhere
``catching_up.py``  what those are told who are behind
``waiting.py``      how greenlets wait for each other
``reads/``          large reads: chunked responses within node-wide budgets
``membership/``     who belongs to the cluster, who leads it, and every change of either
``snapshots/``      snapshots: taken, sent, received; and backups
``backups/``        backups that a node makes by itself, in a folder of their own
``monitoring/``     what a node measures and says of itself
==================  ================================================================================

What the core decides is carried out by :mod:`anchor.replica`, which has no greenlets.
"""

from __future__ import annotations

from anchor.node.consistency import Consistency
from anchor.node.node import Node
from anchor.node.startup import open_node
from anchor.replica.errors import (
    CommitUnknown,
    DiskFull,
    MembershipError,
    NodeError,
    NoLeader,
    Overloaded,
    QuotaExceeded,
    Removed,
    RequestTimeout,
    Stopping,
)

__all__ = [
    "CommitUnknown",
    "Consistency",
    "DiskFull",
    "MembershipError",
    "NoLeader",
    "Node",
    "NodeError",
    "Overloaded",
    "QuotaExceeded",
    "Removed",
    "RequestTimeout",
    "Stopping",
    "open_node",
]
