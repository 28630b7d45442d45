"""Authentication and authorization of client requests.

A node without ``--secure`` is open until ``auth enable``: it lets every client do everything.

Wrap a node's store with :func:`anchor.api.store.with_authorization` and give the result to the
handlers. Its parts (the ``authorized_`` modules) ask ``authorizer.py`` about every operation, and
denials go to the log in ``audit.py``. ``audited_reads.py`` adds the reads that were allowed.
"""
