"""The soak for two nodes and a witness: ``python -m tests.soak --witness all --hours 1``.

The workloads and checks are those of :mod:`tests.soak`. Two kinds of rounds alternate:

- One failure at a time (``scenarios.py``). Each starts from full redundancy and checks progress:
  the survivor accepts writes, a stale node does not lead, and redundancy returns.
- Concurrent faults. A fourth lane (``faults.py``) disturbs, restarts, replaces and resets the
  witness while the other lanes kill and partition the nodes. Only safety is checked meanwhile.

``pair.py`` has the two hosts, and ``storages.py`` the three kinds of witness. A node reaches a
server through ``gateway.py`` and a directory through ``shared_directory.c``, which both can fail,
hang, delay, or lose responses for one node alone.
"""
