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
``startup.py``      makes a node from its settings; ``dependencies.py`` lists what it is made of
``node.py``         the greenlets, and which does what
``requests/blocking.py``      the calls of clients: write, read, list (``reads/listing.py``), back up
``requests/batched.py``     the same for many at a time: front processes, and ``requests/callbacks.py``
``consistency.py``  how fresh a read has to be
``peer_handler.py``     receives what other nodes send, and calls the part that deals with it
``requests/forwarding.py``   passes writes and reads on to the leader, and takes those of others as leader
``requests/renewals.py``     renews sessions and leases from the leader's result
``monitoring/apply_stall.py``  detects that the node cannot apply, and fails its requests
``log_sync.py``         syncs the log in a native thread or in the kernel
``batching/policy.py``    when the next round of writes or reads begins; so does ``batching/idle_flush.py``
``batching/wan_pipelining.py``     has rounds overlap where members are far apart
``diskspace/monitor.py``        free disk space and the quota: which writes are refused
``diskspace/storage_load.py`` the backlog of the databases, for back-pressure
``diskspace/manager.py``     what is done about it, with ``diskspace/compactor.py`` and ``diskspace/history_trim.py``
``diskspace/reclaim.py``  returns the disk space of deleted and overwritten data
``watch/fan_out.py``      tells those who follow changes; ``watch/leader_loss.py`` sends them elsewhere
``watch/unsynced.py``  what those are told who are behind
``sync.py``      how greenlets wait for each other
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
