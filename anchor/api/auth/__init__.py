"""Authentication and authorization of client requests, used when a node runs with ``--secure``.

Wrap a store with ``authorized_store.with_authorization`` and give the result to the handlers.

- ``authorizer.py``: identifies the caller and checks its permissions
- ``authorized_store.py``, ``authorized_watches.py``: wrappers that check every operation
- ``ownership.py``: which user owns a session or an idempotency key
- ``user_admin.py``: replicated changes to users, roles and tokens
- ``audit.py``: the audit log; ``permissions_json.py`` renders permissions for it and for responses
- ``certificate_monitor.py``: reports certificate expiry and failed TLS handshakes
"""
