"""The client API: HTTP routes and the Gunicorn server.

The caller's duties, in order
=============================

1. **Bind and listen first**, so that an address in use is reported before anything has started.
2. **Serve.** ``server.application.serve`` forks a worker, and exits when that has stopped. Do not
   open RocksDB before, because its threads do not survive a fork.
3. **start_node** is called once, in the worker, after monkey-patching. It imports what it needs,
   starts the node and returns its :class:`store.ApiStore`. If it raises, the exception's text is
   logged as one line and the process exits with status 1.
4. **fatal.** A node that cannot continue calls ``server.application.fatal(message)``, which logs
   one line and exits immediately.

A test, or another WSGI server, needs only ``app.create_app(store, limits)``.

Theory of operation
===================

Protocol adapters decode a request, pass it to ``store.submit`` and encode its outcome
(:mod:`anchor.node.requests`). For ``/kv/{key}`` the adapter is ``kv/single_key.py``. Two parsers
lead to it, and the request decides which (``server/dispatch.py``):

- The **fast parser** (``http/fast_parser.py``) accepts HTTP/1.1 with a ``/kv/`` target or one of
  a few frequent calls, a Content-Length body or none, and no header that changes the framing.
- **Gunicorn and Falcon** get everything else: chunked bodies, Expect, HTTP/1.0, the other routes,
  and anything malformed or unusual.

The conditions of a write (compare-and-swap, idempotency) are parsed here, strictly, and evaluated
by the state machine when it applies the write. Only the conditions of a read are evaluated here.

Every handler gets a store that authorizes each key, range and operation for the
current caller (``store.py``). A route's own requirement is declared in ``routes.py``; a request
without one is denied.

The files
=========

===================  ==========================================================================
``routes.py``        every route, with its permission and handler; ``router.py`` finds them
``app.py``           the Falcon application and its middleware
``console.py``       ``/ui/``, the files of the web console
``etcd_gateway.py``  ``/v3``, etcd's JSON gateway
``sessions.py``      ``/sessions``
``store.py``         the node's store, wrapped in authorization
``limits.py``        the limits on what a client may use
``admin/``           membership, users, health, metrics, events, backups and the diagnostics
``auth/``            authentication, authorization and the audit log
``http/``            request parsing and response encoding
``kv/``              keys, listings, transactions, locks, watches and the history
``net/``             connections, deadlines, TLS and memory budgets
``openapi/``         the OpenAPI document, which must describe every route
``server/``          the Gunicorn application, its worker and the per-connection dispatcher
===================  ==========================================================================
"""

from __future__ import annotations
