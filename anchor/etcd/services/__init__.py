"""The unary and lease services of etcd's API. Watches are in :mod:`anchor.etcd.watch`.

====================  ================================================================
``kv.py``             Range, Put, DeleteRange, Txn and Compact
``fast_path.py``      plain gets, puts and transactions, without a greenlet
``range.py``          filters, sorts and limits the keys of a range
``txn_request.py``    validates a transaction and converts it to a command
``txn_response.py``   builds a transaction's response from the MVCC history
``lease.py``          leases, which are implemented as sessions
``auth.py``           users, roles and password authentication
``maintenance.py``    Snapshot, HashKV, Hash and Defragment
``members.py``        the Cluster service and MoveLeader
``cluster.py``        Status and Alarm
``health.py``         etcd's health checks, and ``grpc.health.v1``
====================  ================================================================
"""
