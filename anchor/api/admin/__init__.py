"""Handlers for cluster administration and monitoring.

- ``backup.py``: ``GET /snapshot``
- ``events.py``: ``GET /events``
- ``health.py``: ``/livez``, ``/readyz``, ``/health`` and ``/version``
- ``index.py``: ``GET /``
- ``membership.py``: ``/join``, ``/remove``, ``/members`` and ``/leader``
- ``metrics.py``: ``GET /metrics``
- ``users.py``: ``/users`` and ``/tokens``; ``permissions_parser.py`` parses their request bodies
"""
