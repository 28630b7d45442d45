"""Authentication and authorization of client requests, used when a node runs with ``--secure``.

Wrap a store with ``authorized_store.with_authorization`` and give the result to the handlers. It
asks ``authorizer.py`` about every operation, and denials go to the log in ``audit.py``.
"""
