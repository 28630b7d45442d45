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

- The **short path** (``conversation.py``, ``plain.py``) serves the plain request: HTTP/1.1, a
  ``/kv/`` target, a Content-Length body or none, no header that would change how the message is
  framed. Parsed in C, answered in one send. Clients send the same fields with each request, so what
  they mean is remembered, but for those that change each time: a sequence, a key, a tag.
- Everything else, the bytes unread, goes **Gunicorn's own way** into Falcon: chunked bodies,
  Expect, HTTP/1.0, other routes, whatever is malformed or merely odd. When in doubt, it is odd.

A write may have conditions (``conditions.py``, ``etags.py``, ``sessions.py``): only if the key is
as expected, only once however often it is sent. They are read here, strictly, and judged by the
state machine when the write is applied; only the conditions of a read are judged here.

With a policy (``--secure``) all of this gets a store that judges its callers (``judged.py``): each
key, range, line and operation, for whoever :data:`anchor.security.gate.current` says. Both paths
set that, the short one from what it remembers of a client's fields. What a route needs besides
stands in ``anchor.security.gate.NEEDS``, and a route that is not there is refused.

Where there are cores (``--workers``) the same conversations happen in other processes, which ask
this one: :mod:`anchor.api.front` is their manual.

Time limits cost no timer per request: a connection has a deadline, and one greenlet looks at all of
them five times a second (``connections.py``).

The files
=========

========================  =========================================================================
``server.py``             Gunicorn's parent process
``worker.py``             its worker, which is the node
``connections.py``        all connections, with their deadlines
``entrance.py``           how one begins that is encrypted
``conversation.py``       one connection, request by request
``plain.py``              reads a usual request
``single_keys.py``        answers those about single keys, where many ask at a time
``guarded.py``            sets limits where Gunicorn reads one
``app.py``                the routes, for requests that are unusual or not for a key
``kv.py``                 reads, writes and deletes a key, whichever way the request came
``keys.py``               finds the key in the target
``asked.py``              what the header fields ask for
``conditions.py``         conditions and retries of a write
``etags.py``              ``If-Match`` and ``If-None-Match``
``sessions.py``           ``/sessions``
``kv_queries.py``         reads what a key was, and waits for what it will be
``history.py``            whether there are revisions
``quantities.py``         numbers and times in a query
``transactions.py``       ``/txn``, ``/compact``, and many deletions at once
``transaction_text.py``   transactions as JSON
``transaction_gets.py``   streams the results of the gets in a transaction
``watching.py``           ``/watch``
``places.py``             how many may follow changes, or wait for one
``changes.py``            changes as lines, or as events
``endless.py``            answers without an end
``environ.py``            what a request asks for that Falcon carries
``answers.py``            answers, and problems
``documents.py``          a key as JSON
``bodies.py``             reads bodies, and JSON in them
``capacity.py``           memory for large bodies: requests wait in line for it
``many.py``               ``/kv`` itself
``listing.py``            lists keys
``locks.py``              lists locks
``lines.py``              keys and values as lines of JSON
``loading.py``            writes such lines
``cures.py``              says what somebody sent instead of them
``large_bodies.py``       charges large responses from Falcon to the budget for unread responses
``pacing.py``             answers that are made while they are sent
``membership.py``         ``/join``, ``/remove``, ``/members`` and ``/leader``
``events.py``             ``/events``
``listeners.py``          clients that wait for events
``health.py``             ``/livez``, ``/readyz``, ``/health`` and ``/version``
``gateway.py``            ``/v3``, for etcd's clients
``metrics.py``            ``/metrics``
``traffic.py``            counts answers
``snapshot.py``           ``/snapshot``
``users.py``              ``/users`` and ``/tokens``
``grants.py``             reads rights from JSON; ``granted.py`` writes them
``registrar.py``          changes them, and has a node say what it lets in
``welcome.py``            ``/``
``store.py``              what all of this calls of a node
``judged.py``             the same, for who may; ``judged_watches.py``: its changes
``judge.py``              who asks, and may they; ``owners.py``: whose sessions and keys are
``unready.py``            who has to change something before a cluster is secure
``limits.py``             how much one client may use
========================  =========================================================================

The routes
==========

=========================================  =========================================================
``GET``, ``HEAD /``                        200, a few lines for people (``welcome.py``)
``GET``, ``HEAD /kv/{key}``                200 with the value, or a document of it; 304, 404, 412
``PUT``, ``POST /kv/{key}``                200 ``OK``; the body is the value; 412
``DELETE /kv/{key}``                       200 ``OK``, also when the key was not there; 412
``GET /kv/{key}?…``                        the same, as it was or will be (``kv_queries.py``)
``GET``, ``HEAD /kv``                      200, keys as a JSON object (``listing.py``)
``GET /kv``, asked for NDJSON              200, keys and values in lines (``lines.py``)
``POST /kv``                               200, a JSON object; the body is lines (``loading.py``)
``DELETE /kv?prefix=``                     200, a JSON object (``transactions.py``)
``GET``, ``HEAD /locks``                   200, locks as a JSON object (``locks.py``)
``POST /txn``                              200, a JSON object (``transaction_text.py``)
``POST /compact``                          200, a JSON object
``GET``, ``HEAD /watch``                   200, changes without end (``watching.py``)
``POST /sessions``                         201, a JSON object (``sessions.py``, and the next two)
``POST /sessions/{session}/keepalive``     200, the same; 404, 410
``DELETE /sessions/{session}``             200 ``OK``, also when it has ended; 404
``GET``, ``HEAD /members``                 200, a JSON object
``POST /members``, ``/join``, ``/remove``  200 ``OK`` once it is done (``membership.py``)
``POST /members/{member_id}/promote``      200 ``OK`` once it is done
``GET``, ``HEAD /leader``                  200, a JSON object; 503 while nobody leads
``POST /leader``                           200, the same, once another member leads
``GET``, ``HEAD /status``                  200, a JSON object
``GET``, ``HEAD /events``                  200, a JSON object, or events without end (``events.py``)
``GET``, ``HEAD /livez``                   200 ``OK`` (``health.py``)
``GET``, ``HEAD /readyz``                  200 ``OK``; 503 if it is not fit to serve
``GET``, ``HEAD /metrics``                 200, text for Prometheus (``metrics.py``)
``GET``, ``HEAD /health``                  the same, as a JSON object
``GET``, ``HEAD /version``                 200, a JSON object
``GET``, ``HEAD /snapshot``                200, a backup in chunks (``snapshot.py``)
``GET /users``                              200, a JSON object (``users.py``, and the next ones)
``GET``, ``POST /users/{name}``            200, a JSON object; 404
``DELETE /users/{name}``                   200 ``OK``; 404
``POST /users/{name}/tokens``              201, a JSON object
``DELETE /tokens/{token_id}``              200 ``OK``; 404
``POST /v3/{call:path}``                   etcd's calls in JSON, with its errors (``gateway.py``)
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
