"""Frontend processes, which take the work of client connections off the node's main process.

The *main process* runs Raft and the state machine, and Python limits it to one core. ``--workers
N`` adds N *frontends*. A frontend batches requests, forwards them and sends the responses. It holds
no data, so it may crash at any time: its connections break, and the parent starts another one.

Theory of operation
===================

All frontends accept connections on the client port. They serve reads and writes of single keys
themselves: TLS, parsing, authorization and the response. They run the same code as the main
process, on a store (``remote_store.py``) whose ``submit`` sends batches over a socket. The main
process submits each batch as one request.

Any other request goes to the main process, together with its connection and the bytes received so
far, so that routes, watches and gRPC work as they do without frontends. A TLS connection cannot
move between processes: its frontend keeps terminating TLS and relays plaintext. A connection that
returns to single keys is handed back. While few clients are active, the main process keeps their
connections, which saves them the extra hop (``balancing.py``).

Rules
=====

1. **When in doubt, hand off.** Whatever a frontend cannot do, or would have to deny, raises
   ``NeedsMainProcess``, and the main process serves the request from the beginning. It must
   therefore be raised before anything is written.
2. **State precedes responses.** The node's state (leader, applied index, access records) is sent
   before the first response that may depend on it.
3. **A write is sent once.** If the main process exits, the outcome of the write is unknown.
4. **All sockets are inherited socket pairs**, so no other process can connect.

The files
=========

===================  ==========================================================================
``arbiter.py``       the parent process, which starts and restarts the others
``workers.py``       Gunicorn's worker classes for the main process and for a frontend
``process.py``       the life cycle of a frontend
``dispatch.py``      serves connections in both kinds of process, and hands them off
``balancing.py``     decides which process keeps a connection
``authorizer.py``    authorization in a frontend
``remote_store.py``  the node as a frontend sees it
``batcher.py``       decides when a batch is sent; ``batches.py`` has the batches
``backend.py``       the main process's side of the protocol
===================  ==========================================================================

:mod:`anchor.api.ipc` carries messages and connections between the processes.
"""

from __future__ import annotations
