"""The services of etcd's API.

======================  ================================================================
``kv.py``               Range, Put, DeleteRange, Txn and Compact
``fast_path.py``        plain gets, puts and transactions, without a greenlet
``short_responses.py``  encodes a response of a few keys in one step
``range.py``            filters, sorts and limits the keys of a range
``range_caches.py``     serves ranges from the node's caches
``range_source.py``     reads and counts ranges at one revision
``txn.py``              converts a transaction to a command
``txn_response.py``     builds the response to a transaction
``watch.py``            Watch, on top of :mod:`anchor.node.watch`
``watcher.py``          one watch of a stream, and its progress notifications
``watch_sender.py``     sends the events of a stream
``watch_events.py``     encodes changes as events
``lease.py``            leases, which are implemented as sessions
``keep_alive.py``       the renewals of one LeaseKeepAlive stream
``locks.py``            locks and elections
``lock_waiters.py``     the calls that wait in the queue of a lock or election
``auth.py``             users, roles and password authentication
``maintenance.py``      Snapshot, HashKV, Hash and Defragment
``members.py``          the Cluster service and MoveLeader
``cluster.py``          Status and Alarm
``health.py``           the health checks
======================  ================================================================

How a Range is served
=====================

The first row that fits applies. The first two run on the event loop. If the response turns out to
be too long for them, the request starts again in ``kv.py``, on a greenlet. There, a ``count_only``
request needs only ``RangeSource.count``.

============================================================  ================================
Request                                                       Served by
============================================================  ================================
nothing but a short key                                       ``FastPathService._on_read``
under 16 keys and 64 KiB at the current revision, with any    ``ShortResponse.range``
filter or order; not ``count_only``, nor a limit from 100 up
the current value of one key, up to 64 KiB                    ``KvService._get``
a range in ascending key order, without filters               ``range_caches.encode_range``
up to 100 of the oldest or newest keys of a prefix that has   ``range_caches.find_in_queue``
16 or more, as for a lock or an election
any other                                                     the scan in ``range._Selection``
============================================================  ================================
"""
