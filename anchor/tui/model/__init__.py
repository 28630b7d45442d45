"""The dashboard's data: background threads that query nodes, and the state built from them.

- ``poller.py``, ``watcher.py``, ``tasks.py``: threads for status and events, key changes, and
  one-off requests. They pass results to the UI thread through ``ui_queue.py``.
- ``collector.py``: combines the results into a ``view_model.py`` snapshot for each frame
- ``cluster.py``, ``rates.py``, ``revision_times.py``: member states, request rates, revision ages
- ``client.py``: extra client calls; ``key_history.py`` reads a key's earlier versions
- ``status.py``, ``locks.py``, ``ttl.py``: parse responses
"""
