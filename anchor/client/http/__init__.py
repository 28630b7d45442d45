"""Sends one request to one node, for both clients. Retries and failover are in ``core/``.

This package is internal. Start at ``connections.py``, which defines requests, responses and
connections. ``pool.py`` reuses connections, and ``base_io.py`` and ``framing.py`` read from them.
``endpoints.py`` and ``resolver.py`` find the nodes, and ``credentials.py`` authenticates to them.
``arguments.py`` checks what goes into a request, and ``responses.py`` classifies what comes back.
"""
