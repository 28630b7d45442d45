"""The services of etcd's API.

====================  ================================================================
``kv.py``             Range, Put, DeleteRange, Txn and Compact
``fast_path.py``      plain gets, puts and transactions, without a greenlet
``range.py``          filters, sorts and limits the keys of a range
``range_caches.py``   serves ranges from the node's caches
``txn.py``            converts a transaction to a command
``txn_response.py``   builds the response to a transaction
``watch.py``          Watch, on top of :mod:`anchor.node.watch`
``watcher.py``        one watch of a stream, and its progress notifications
``watch_sender.py``   sends the events of a stream
``watch_events.py``   encodes changes as events
``lease.py``          leases, which are implemented as sessions
``locks.py``          locks and elections
``lock_waiters.py``   the calls that wait in the queue of a lock or election
``auth.py``           users, roles and password authentication
``maintenance.py``    Snapshot, HashKV, Hash and Defragment
``members.py``        the Cluster service and MoveLeader
``cluster.py``        Status and Alarm
``health.py``         the health checks
====================  ================================================================
"""
