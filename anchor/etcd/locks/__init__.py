"""etcd's Lock and Election services, which run the lock protocol on behalf of their clients.

A lock or election is a queue of keys below ``NAME/``, one for each lease, in order of creation.
anchor's own clients (:mod:`anchor.client.core.lock_protocol`) and the ``concurrency`` package of
etcd's Go client use the same queue, so all three exclude each other. The services use the KV and
Watch services as their caller, and therefore have exactly the caller's permissions.
"""
