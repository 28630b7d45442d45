"""etcd's v3 API, implemented on anchor's store.

``EtcdService(store, …)`` implements the methods listed in ``methods.py``. The gRPC server and the
JSON gateway both dispatch through that table, and every method raises only ``EtcdError``. A method
consists of a few commands or reads on the node. There is no second store, so data written through
one API is visible through all the others.

=====================  =========================================================================
``service.py``         assembles the services into one object
``methods.py``         the table of RPC methods and their request types
``context.py``         what services share: the store and the response headers
``errors.py``          ``EtcdError`` and the status codes
``permissions.py``     converts between etcd's permissions and anchor's
``accounting.py``      accounts for calls, for ``GET /top`` and ``GET /slow``
``require_leader.py``  fails calls with ``hasleader`` metadata while there is no leader
``services/``          the KV, Watch, Lease, Lock, Election, Auth, Cluster and Maintenance services
``responses/``         builds large responses in bounded memory
``snapshot/``          etcd's snapshot file format
``grpc/``              the gRPC server, with flow control and overload protection
``gateway/``           the JSON encoding of etcd's gRPC gateway
=====================  =========================================================================

Differences from etcd
=====================

- A range with more keys than one command may delete is deleted in parts, each with its own
  revision.
- A transaction may not both put and delete a key. etcd has the same rule, but misses the case of an
  open-ended delete or a delete in a later nested transaction.
- A request that is invalid for several reasons may get a different one of the errors.
- With a limit and a sort target but no sort order, keys are sorted before the limit is applied.
- In a store that was never compacted, the lowest revision that can be compacted is 2.
- A watch with a negative start revision is rejected, as in later etcd versions. While a watch waits
  for a future revision, its stream gets no response to progress requests.
- A response with historical events has the revision of its last event, not that of the store.
- The changes of the oldest revision may have been evicted to free space. A watch that starts there
  is cancelled, with the next revision as its ``compact_revision``.
"""
