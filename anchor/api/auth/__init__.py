"""Authentication and authorization of client requests, used when a node runs with ``--secure``.

Wrap a node's store with :func:`anchor.api.store.with_authorization` and give the result to the
handlers. Its parts (the ``authorized_`` modules) ask ``authorizer.py`` about every operation, and
denials go to the log in ``audit.py``.
"""
