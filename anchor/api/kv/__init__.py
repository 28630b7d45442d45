"""Handlers of the native key-value API.

``single_key.py`` serves ``/kv/{key}``, and ``queries.py`` its ``?revision=`` and ``?wait=`` reads.
``collection.py`` serves ``/kv``: listing, export, bulk import and prefix deletion.

``bulk_import.py`` writes the keys of an import. ``watch.py``, ``transactions.py``, ``locks.py``,
``services.py``, ``history.py`` and ``compaction.py`` serve the other routes.
"""
