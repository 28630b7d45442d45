"""The one path that client requests take through a node.

Every protocol adapter decodes a request into one of the types in ``request.py`` and calls
``store.submit(request, on_done)``. There are two implementations:

- the node's pipeline admits the request and queues it for Raft (``pipeline.py``);
- the authorizing store of ``--secure`` checks permissions and passes the request on.

``submit`` never blocks and never raises. ``on_done`` is called exactly once, on the event loop
(``completions.py``), with a result or an exception, and must not block. Code that runs on a
greenlet uses the blocking wrappers beside those types, which submit and wait, and name a write's
author (``authors.py``). ``group_commit.py`` decides when the next round of writes or reads starts,
and ``cancellation.py`` which requests are dropped once their client has gone.

On a follower, ``forwarding.py`` sends writes and read-index requests to the leader.
``renewals.py`` lets lease renewals bypass the write queue and the local disk, and share the rounds
that ``renewal_policy.py`` lets them wait for.
"""
