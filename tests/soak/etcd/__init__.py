"""Soak workloads that use the etcd API, over gRPC and the JSON gateway.

They share keys and checkers with the native workloads. Error codes are held to their meaning: after
``UNAVAILABLE`` a write may be applied, even later. After any other error it must not be, and the
checker detects a value that appears anyway.

- ``tests/support/cluster/etcd_connections.py`` sends one request and classifies the result.
- ``translation.py`` converts native requests to etcd messages, and the responses back.
- ``ranges.py`` has the requests that only the etcd API offers.
- ``clients.py``, ``watchers.py`` and ``leases.py`` are the workloads.
- ``etags.py`` maps etcd's revisions to the native ETags.
"""
