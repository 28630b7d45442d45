"""The client API: HTTP routes and the Gunicorn server.

The caller's duties, in order
=============================

1. **Bind and listen first**, so that an address in use is reported before anything has started.
2. **Serve.** ``server.application.serve(limits, start_node, listener)`` forks a worker and returns
   the exit status when it has stopped. Do not import or create RocksDB or Falcon before: the parent
   must stay small, and RocksDB's threads do not survive a fork.
3. **start_node** is called once, in the worker, after monkey-patching. It imports what it needs,
   starts the node and returns it as a :class:`store.Store`. If it raises, the exception's text is
   logged as one line and the process exits with status 1.
4. **fatal.** A node that cannot continue calls ``server.application.fatal(message)``, which logs
   one line and exits immediately.

A test, or another WSGI server, needs only ``app.create_app(store, limits)``.

Theory of operation
===================

Protocol adapters decode a request, pass it to ``store.submit`` and encode its outcome
(:mod:`anchor.node.requests`). For ``/kv/{key}`` the adapter is ``kv/single_key.py``. Two parsers
lead to it, and the request decides which (``server/dispatch.py``):

- The **fast parser** (``http/fast_parser.py``) accepts HTTP/1.1 with a ``/kv/`` target, a
  Content-Length body or none, and no header that changes the framing.
- **Gunicorn and Falcon** get everything else: chunked bodies, Expect, HTTP/1.0, the other routes,
  and anything malformed or unusual.

The conditions of a write (compare-and-swap, idempotency) are parsed here, strictly, and evaluated
by the state machine when it applies the write. Only the conditions of a read are evaluated here.

With ``--secure`` every handler gets a store that authorizes each key, range and operation for the
current caller (``auth/authorized_store.py``). A route's own requirement is listed in
:mod:`anchor.security.access_policy`; a route that is not listed there is denied.

The files
=========

===================  ==========================================================================
``app.py``           the Falcon application and its routes
``console.py``       ``/ui/``, the files of the web console
``etcd_gateway.py``  ``/v3``, etcd's JSON gateway
``sessions.py``      ``/sessions``
``store.py``         the interface that the API needs from a node
``limits.py``        the limits on what a client may use
``admin/``           membership, users, health, metrics, events and backups
``auth/``            authentication, authorization and the audit log
``history/``         the log, the diff and points in history
``http/``            request parsing and response encoding
``kv/``              keys, listings, transactions, locks and watches
``net/``             connections, deadlines, TLS and memory budgets
``openapi/``         the OpenAPI document, which must describe every route
``server/``          the Gunicorn application, its worker and the per-connection dispatcher
===================  ==========================================================================

The routes
==========

=========================================  =========================================================
``GET``, ``HEAD /``                        200, a short introduction for humans
``GET``, ``HEAD /ui``                      302 to ``/ui/``, as is a browser's request for ``/``
``GET``, ``HEAD /ui/``                     200, the web console
``GET``, ``HEAD /ui/{path:path}``          200, one of its files; 304, 404
``GET``, ``HEAD /kv/{key}``                200 with the value, raw or as JSON; 304, 404, 412
``PUT``, ``POST /kv/{key}``                200 ``OK``; the body is the value; 412
``DELETE /kv/{key}``                       200 ``OK``, even if the key did not exist; 412
``GET /kv/{key}?…``                        the key at a past point, or after its next change
``GET``, ``HEAD /kv``                      200, a page of keys as JSON
``GET /kv``, accepting NDJSON              200, a stream of keys and values
``POST /kv``                               200, JSON; imports the NDJSON body
``DELETE /kv?prefix=``                     200, JSON
``GET``, ``HEAD /locks``                   200, a page of locks as JSON
``POST /txn``                              200, JSON
``POST /compact``                          200, JSON
``GET``, ``HEAD /watch``                   200, a stream of changes
``GET``, ``HEAD /history``, ``/diff``      200, a page of changes or of differences as JSON
``GET``, ``HEAD /revision``                200, JSON
``GET``, ``HEAD /du``                      200, JSON
``POST /bench``                            200, JSON or a stream of progress; 409, 507
``GET``, ``HEAD /sessions``                200, a page of sessions as JSON
``POST /sessions``                         201, JSON
``POST /sessions/{session}/keepalive``     200, JSON; 404, 410
``DELETE /sessions/{session}``             200 ``OK``, even if it has expired; 404
``GET``, ``HEAD /members``                 200, JSON
``POST /members``, ``/join``, ``/remove``  200 ``OK`` once the change has taken effect
``POST /members/{member_id}/promote``      200 ``OK`` once the change has taken effect
``GET``, ``HEAD /leader``                  200, JSON; 503 while there is no leader
``POST /leader``                           200, JSON, once another member leads
``GET``, ``HEAD /witness``                 200, JSON: every member's view of the witness
``PUT``, ``DELETE /witness``               200 ``OK`` once the change has taken effect
``POST /witness/reset``                    200 ``OK`` once the change has taken effect
``POST /backup/confirm``                   200, JSON: the members whose location had changed
``GET``, ``HEAD /status``                  200, JSON
``GET``, ``HEAD /cluster``                 200, JSON: the status of every member
``GET``, ``HEAD /doctor``                  200, JSON: the findings of all checks
``GET``, ``HEAD /slow``                    200, JSON: the slow requests of every member
``GET``, ``HEAD /whoami``                  200, JSON; 401 only for invalid credentials
``GET``, ``HEAD /top``                     200, JSON
``GET``, ``HEAD /events``                  200, JSON or a stream of events
``GET``, ``HEAD /livez``                   200 ``OK``
``GET``, ``HEAD /readyz``                  200 ``OK``; 503 if the node is not ready
``GET``, ``HEAD /livez/{name}``            one check of ``/livez``
``GET``, ``HEAD /readyz/{name}``           one check of ``/readyz``
``GET``, ``HEAD /metrics``                 200, Prometheus text
``GET``, ``HEAD /health``                  etcd's health check
``GET``, ``HEAD /version``                 200, JSON
``GET``, ``HEAD /openapi.json``            200, the description of this API
``GET``, ``HEAD /snapshot``                200, a chunked backup
``GET /users``                             200, JSON
``GET``, ``POST /users/{name}``            200, JSON; 404
``DELETE /users/{name}``                   200 ``OK``; 404
``POST /users/{name}/tokens``              201, JSON
``DELETE /tokens/{token_id}``              200 ``OK``; 404
``POST /v3/{call:path}``                   etcd's calls in JSON, with etcd's errors
``POST /v3beta/{call:path}``               the same
``/v2/{path:path}``                        501: etcd's v2 API is not supported
=========================================  =========================================================

With authorization, an unknown client gets 401 ``unauthenticated`` and a client without permission
gets 403 ``forbidden``; below ``/v3/`` these errors have etcd's format. No response to an unknown
client reveals the leader or the log index.

The request target is not normalized: ``/kv/../x`` is the key ``../x``, and ``/%6bv/x`` is no route.
A literal ``?`` or ``#`` after ``/kv/`` is rejected with 400 unless it starts a known query, because
``PUT /kv/a?b`` would otherwise write ``a``. Conditions on time (``If-Unmodified-Since``) are
ignored, because keys have no date (RFC 9110 §13.1.3, §13.1.4).
"""

from __future__ import annotations
