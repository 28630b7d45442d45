"""Handlers of the native key-value API.

- ``single_key.py``: ``/kv/{key}``; ``queries.py`` serves its ``?revision=`` and ``?wait=`` reads
- ``preconditions.py``, ``ttl.py``: conditional, idempotent and expiring writes
- ``collection.py``: ``/kv``, which uses ``listing.py`` and ``bulk_import.py``
- ``ndjson.py``: the import and export format; ``format_hints.py`` explains invalid input
- ``transactions.py``: ``/txn``, ``/compact`` and prefix deletion, with ``transaction_parser.py``
  for requests and ``transaction_gets.py`` for large results
- ``watch.py``: ``/watch``; ``watch_format.py`` encodes its events
- ``locks.py``: ``/locks``
"""
