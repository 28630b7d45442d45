"""The HTTP front door: Falcon resources, the Gunicorn application and its worker.

This page is the composition root's manual.

The caller's duties, in order
=============================

1. **Bind first**, and listen: an address that is in use is for the caller to report, before
   anything has been started.
2. **Serve.** ``return server.serve(Limits.of(settings), start_node, listener)``. It forks one
   worker and returns the exit status once all is over. Nothing that the node needs (RocksDB,
   Falcon) may be imported, let alone made, before: the parent stays small, and RocksDB has threads,
   which do not survive a fork.
3. **start_node** is called once, in the worker, when the monkey-patching is done. It imports what
   it needs, starts the node, and returns it as a :class:`store.Store`. If it raises, ``str()`` of
   the exception is logged as one line and the process ends with status 1.
4. **fatal.** A node that must not go on calls ``server.fatal(message)``: one line, status 1, now.

For a test, or another WSGI server, ``app.create_app(store, limits)`` is all there is.

Theory of operation
===================

What an answer *is* gets decided in one place: :meth:`kv.KeyValues.handle` takes method, target,
what else is asked (:class:`asked.Asked`) and a way to read the body, and returns an
:class:`answers.Answer`. Two paths lead there, so they cannot differ:

- The **short path** (``server/dispatch.py``, ``http/fast_parser.py``) serves the plain request: HTTP/1.1, a
  ``/kv/`` target, a Content-Length body or none, no header that would change how the message is
  framed. Parsed in C, answered in one send. Clients send the same fields with each request, so what
  they mean is remembered, but for those that change each time: a sequence, a key, a tag.
- Everything else, the bytes unread, goes **Gunicorn's own way** into Falcon: chunked bodies,
  Expect, HTTP/1.0, other routes, whatever is malformed or merely odd. When in doubt, it is odd.

A write may have conditions (``kv/preconditions.py``, ``http/etags.py``, ``sessions.py``): only if the key is
as expected, only once however often it is sent. They are read here, strictly, and judged by the
state machine when the write is applied; only the conditions of a read are judged here.

With a policy (``--secure``) all of this gets a store that judges its callers (``auth/authorized_store.py``): each
key, range, line and operation, for whoever :data:`anchor.security.access_policy.current` says. Both paths
set that, the short one from what it remembers of a client's fields. What a route needs besides
stands in ``anchor.security.access_policy.ROUTE_REQUIREMENTS``, and a route that is not there is refused.

Where there are cores (``--workers``) the same conversations happen in other processes, which ask
this one: :mod:`anchor.api.frontend` is their manual.

Time limits cost no timer per request: a connection has a deadline, and one greenlet looks at all of
them five times a second (``net/connections.py``).

The files
=========

========================  =========================================================================
``server/application.py``             Gunicorn's parent process
``server/worker.py``             its worker, which is the node
``net/connections.py``        all connections, with their deadlines
``net/tls_accept.py``           how one begins that is encrypted
``server/dispatch.py``       one connection, request by request
``http/fast_parser.py``              reads a usual request
``server/callback_path.py``        answers those about single keys, where many ask at a time
``net/body_limits.py``            sets limits where Gunicorn reads one
``app.py``                the routes, for requests that are unusual or not for a key
``kv/single_key.py``                 reads, writes and deletes a key, whichever way the request came
``http/key_path.py``               finds the key in the target
``http/request_headers.py``              what the header fields ask for
``kv/preconditions.py``         conditions and retries of a write
``http/etags.py``              ``If-Match`` and ``If-None-Match``
``sessions.py``           ``/sessions``
``kv/queries.py``         reads what a key was, and waits for what it will be
``http/revision_header.py``            whether there are revisions
``http/query.py``         numbers and times in a query
``kv/transactions.py``       ``/txn``, ``/compact``, and many deletions at once
``kv/transaction_parser.py``   transactions as JSON
``kv/transaction_gets.py``   streams the results of the gets in a transaction
``kv/watch.py``           ``/watch``
``net/watch_limit.py``             how many may follow changes, or wait for one
``kv/watch_format.py``            changes as lines, or as events
``net/streaming.py``            answers without an end
``http/wsgi.py``            what a request asks for that Falcon carries
``http/responses.py``            answers, and problems
``http/key_json.py``          a key as JSON
``http/body.py``             reads bodies, and JSON in them
``net/body_budget.py``           memory for large bodies: requests wait in line for it
``kv/collection.py``               ``/kv`` itself
``kv/listing.py``            lists keys
``kv/locks.py``              lists locks
``kv/ndjson.py``              keys and values as lines of JSON
``kv/bulk_import.py``            writes such lines
``kv/format_hints.py``              says what somebody sent instead of them
``net/response_budget.py``       charges large responses from Falcon to the budget for unread responses
``net/chunked.py``             answers that are made while they are sent
``admin/membership.py``         ``/join``, ``/remove``, ``/members`` and ``/leader``
``admin/events.py``             ``/events``
``net/subscribers.py``          clients that wait for events
``admin/health.py``             ``/livez``, ``/readyz``, ``/health`` and ``/version``
``etcd_gateway.py``            ``/v3``, for etcd's clients
``admin/metrics.py``            ``/metrics``
``net/request_counters.py``            counts answers
``admin/backup.py``           ``/snapshot``
``admin/users.py``              ``/users`` and ``/tokens``
``admin/permissions_parser.py``             reads rights from JSON; ``auth/permissions_json.py`` writes them
``auth/user_admin.py``          changes them, and has a node say what it lets in
``admin/index.py``            ``/``
``store.py``              what all of this calls of a node
``auth/authorized_store.py``             the same, for who may; ``auth/authorized_watches.py``: its changes
``auth/authorizer.py``              who asks, and may they; ``auth/ownership.py``: whose sessions and keys are
``net/permissive_warnings.py``            who has to change something before a cluster is secure
``limits.py``             how much one client may use
========================  =========================================================================

The routes
==========

=========================================  =========================================================
``GET``, ``HEAD /``                        200, a few lines for people (``admin/index.py``)
``GET``, ``HEAD /kv/{key}``                200 with the value, or a document of it; 304, 404, 412
``PUT``, ``POST /kv/{key}``                200 ``OK``; the body is the value; 412
``DELETE /kv/{key}``                       200 ``OK``, also when the key was not there; 412
``GET /kv/{key}?…``                        the same, as it was or will be (``kv/queries.py``)
``GET``, ``HEAD /kv``                      200, keys as a JSON object (``kv/listing.py``)
``GET /kv``, asked for NDJSON              200, keys and values in lines (``kv/ndjson.py``)
``POST /kv``                               200, a JSON object; the body is lines (``kv/bulk_import.py``)
``DELETE /kv?prefix=``                     200, a JSON object (``kv/transactions.py``)
``GET``, ``HEAD /locks``                   200, locks as a JSON object (``kv/locks.py``)
``POST /txn``                              200, a JSON object (``kv/transaction_parser.py``)
``POST /compact``                          200, a JSON object
``GET``, ``HEAD /watch``                   200, changes without end (``kv/watch.py``)
``POST /sessions``                         201, a JSON object (``sessions.py``, and the next two)
``POST /sessions/{session}/keepalive``     200, the same; 404, 410
``DELETE /sessions/{session}``             200 ``OK``, also when it has ended; 404
``GET``, ``HEAD /members``                 200, a JSON object
``POST /members``, ``/join``, ``/remove``  200 ``OK`` once it is done (``admin/membership.py``)
``POST /members/{member_id}/promote``      200 ``OK`` once it is done
``GET``, ``HEAD /leader``                  200, a JSON object; 503 while nobody leads
``POST /leader``                           200, the same, once another member leads
``GET``, ``HEAD /status``                  200, a JSON object
``GET``, ``HEAD /events``                  200, a JSON object, or events without end (``admin/events.py``)
``GET``, ``HEAD /livez``                   200 ``OK`` (``admin/health.py``)
``GET``, ``HEAD /readyz``                  200 ``OK``; 503 if it is not fit to serve
``GET``, ``HEAD /metrics``                 200, text for Prometheus (``admin/metrics.py``)
``GET``, ``HEAD /health``                  the same, as a JSON object
``GET``, ``HEAD /version``                 200, a JSON object
``GET``, ``HEAD /snapshot``                200, a backup in chunks (``admin/backup.py``)
``GET /users``                              200, a JSON object (``admin/users.py``, and the next ones)
``GET``, ``POST /users/{name}``            200, a JSON object; 404
``DELETE /users/{name}``                   200 ``OK``; 404
``POST /users/{name}/tokens``              201, a JSON object
``DELETE /tokens/{token_id}``              200 ``OK``; 404
``POST /v3/{call:path}``                   etcd's calls in JSON, with its errors (``etcd_gateway.py``)
``POST /v3beta/{call:path}``               the same
=========================================  =========================================================

A node that judges its callers answers 401 ``unauthenticated`` to who is not known, and 403
``forbidden`` to who may not; below ``/v3/`` it says so as etcd does. No answer to who is not known,
whatever went wrong, says who leads or how far the log has got.

A target is taken as it was sent. Nothing is normalised: ``/kv/../x`` is the key ``../x``, and
``/%6bv/x`` is no route. A literal ``?`` or ``#`` after ``/kv/`` is refused (400) rather than cut
off, since ``PUT /kv/a?b`` would otherwise write ``a``; but for a ``GET`` whose query is known.
Conditions by time (``If-Unmodified-Since``) are passed over: keys have no date (RFC 9110 §13.1.3,
§13.1.4).
"""

from __future__ import annotations
