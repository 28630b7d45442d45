"""etcd's snapshot format: a bbolt database, followed by its SHA-256.

``bbolt.py`` reads the database's pages, and ``reader.py`` the records in these buckets:

=============  =================================================================================
``key``        a ``KeyValue`` for every change since the last compaction. Its key is the revision
               (8 bytes), ``_``, the sub-revision (8 bytes), and ``t`` for a tombstone.
``meta``       ``scheduledCompactRev`` and ``finishedCompactRev``, encoded like those keys
``lease``      a ``Lease`` by its ID (8 bytes)
``auth``       ``authEnabled``, one byte
``authUsers``  a ``User`` by name
``authRoles``  a ``Role`` by name
=============  =================================================================================

A member's file ``member/snap/db`` is the same database without the SHA-256.

A restore first validates everything (``summary.py``), and then converts the keys and leases
(``state.py``), and the users and roles (``accounts.py``).

``writer.py`` writes a node's state as a snapshot. It uses ``bbolt_writer.py`` for the pages, and
``embedded.py`` for the data that only anchor can restore.
"""
