"""A cluster node: runs the replica on greenlets and serves client requests.

The caller's duties, in order
=============================

1. Monkey-patch with gevent before importing anything from here.
2. Call ``open_node(settings, fatal, version)``, which opens the data directory, binds the peer port
   and starts the node. A permanent failure raises a ``StorageError`` or ``TransportError`` whose
   text is meant for the operator.
3. Serve clients through the node's ``store``: with ``submit``, or with the blocking calls, which
   wait at most for their timeout and raise a ``NodeError``.
4. Call ``stop(grace_seconds)``. If the node has called ``fatal(message)``, it has already stopped
   participating: log the message and exit.

The files
=========

===================  ===============================================================================
``startup.py``       builds a node from its settings; ``dependencies.py`` lists what it needs
``node.py``          wires the components together and runs their background tasks
``peer_handler.py``  passes the messages of other nodes to those components
``store.py``         the parts that the APIs use
``work_loop.py``     drives the replica, and knows whether the node is serving
``machine.py``       times the state machine, and handles its errors
``log_sync.py``      syncs the log without blocking the event loop
``consistency.py``   the consistency levels of a read
``inspection.py``    collects a report from every member
``erasure.py``       erases compacted values from all members' disks
``events.py``        the node's event log
``sync.py``          synchronization between greenlets
``requests/``        the request pipeline, group commit, and forwarding to the leader
``reads/``           ranges, listings and exports, within node-wide memory budgets
``watch/``           watch fan-out
``membership/``      bootstrapping and joining; changes of members; leadership transfer
``detectors/``       detects dead members, and network paths that work only partly
``witness/``         the tiebreaker for an even number of voters
``snapshots/``       taking, sending and receiving snapshots
``diskspace/``       the free-space reserve, the quota and space reclamation
``monitoring/``      status, health and metrics
``recorders/``       the measurements that the request path records
===================  ===============================================================================

:mod:`anchor.replica`, which has no greenlets, carries out the decisions of the Raft core.
"""

from __future__ import annotations

from anchor.node.node import Node
from anchor.node.startup import open_node

__all__ = ["Node", "open_node"]
