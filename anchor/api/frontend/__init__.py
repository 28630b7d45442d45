"""Front processes: they take clients' connections, so that the node's own process need not.

A node's own process, the *owner*, has the consensus and the state, and Python uses one core of it.
With ``--workers N`` there are N front processes besides, and by default as many as make sense. A
front process is to the owner what a follower is to its leader, less the log: it gathers, hands on,
and answers. It holds no truth, so it may die at any moment: its clients see a connection that
breaks, and another takes its place.

Theory of operation
===================

All front processes accept connections at the node's port for clients. While few ask at a time, the
owner has them all (``balancing.py``). Else they deal themselves with what most requests are, a read
or a write of a single key: decrypt, parse, judge, answer. The owner gets batches of serialized
commands and of keys, over a socket of each (``anchor/api/ipc/channel.py``), and gives results and records; it has
a greenlet for none of them.

Everything else is the owner's. It gets the connection itself (``anchor/api/ipc/fd_passing.py``), with what has been
heard on it, and goes on as if it had accepted it: so all routes, sessions, watches, and etcd's
clients, are as they are without front processes. An encrypted connection cannot change hands: its
front process goes on with the encryption, and the owner talks to it in plain text. A client that
goes on with single keys is given back.

Rules
=====

1. **Whoever is not sure asks the owner.** Any part of a request that a front process cannot do, or
   would have to refuse to somebody, raises :class:`store.Elsewhere`, and the request begins anew at
   the owner. So it has to be raised before anything was written.
2. **State comes before answers.** What a front process knows of the node (who leads, how far it is,
   the access records) is sent ahead of the first answer that may depend on it.
3. **A write is sent once.** Nobody repeats it: if the owner is gone, its outcome is not known.
4. **All sockets are pairs** that the processes inherit: no file, and nobody else can connect.

The files
=========

====================  ===========================================================================
``anchor/api/net/shared_counters.py``          counters that all processes of a node see
``anchor/api/ipc/channel.py``        messages between two of them
``anchor/api/ipc/fd_passing.py``        passes connections on
``balancing.py``        which clients the owner serves itself
``anchor/api/ipc/tls_relay.py``          between an encrypted connection and the owner
``remote_store.py``          the node, as a front process sees it
``batcher.py``      has requests leave together; ``batches.py``: what leaves then
``callback_path.py``   serves those there who ask at the same time
``authorizer.py``          judges callers there
``dispatch.py``  serves a client's connection there
``process.py``        the front process
``backend.py``          what the owner does for them
``workers.py``        Gunicorn's workers: both kinds of processes
``arbiter.py``        their parent; ``anchor/api/ipc/process_table.py``: what it keeps of them
``anchor/api/ipc/errors.py``         what a node answers instead of a result, on its way
====================  ===========================================================================
"""

from __future__ import annotations
