"""Long-running fault injection on real clusters: ``python -m tests.soak --hours 8``.

Theory of operation
===================

Each node runs on a simulated host with its own address, disk and clock (``hosts.py``). A cluster
lives for many *rounds* (``rounds.py``). In each round, these workloads run against every node
(``workloads/``, and ``etcd/`` for the etcd API):

- Clients read and write new keys, singly and in transactions, and record the results. They use
  plain HTTP, gRPC, the JSON gateway and the asyncio client.
- Watchers watch those keys. Some read slowly, and some disconnect mid-line and resume elsewhere.
- Lock holders, which are separate processes, write to a resource that checks fencing tokens.
- Services register themselves with keys that have a TTL.

Meanwhile, three *lanes* of faults run concurrently (``faults/``): one for hosts, one for the
network, and one for lock holders. At the end of a round all faults are healed, and then
(``checks/``):

1. All nodes must agree on the leader and the members, and writes must succeed again.
2. Every request that is safe to retry must get a response.
3. Every key is read, and all nodes must have the same applied index and digest.
4. The history must be linearizable for each key (:mod:`tests.support.linearizability`).
5. Every watcher must have received each change exactly once, in order and grouped by revision,
   consistent with the writers' responses and with the other watchers.
6. One sequence of revisions must explain all responses and events across all keys, which rules out
   partial transactions and invented changes.
7. Each key's version must match the number of acknowledged writes.
8. No two holders may have had the same lock at once or the same token, even if paused, killed or
   partitioned. The resource must have accepted writes in token order, and each lock must change
   hands again.
9. No key may have expired early, and each must expire soon after its TTL.
10. No node may have exited unexpectedly, or use too much memory or too many file descriptors.

With ``--restore-points``, the nodes back up continuously. When a cluster is retired, a restore of
its archive must equal the state that the cluster had at each of that many random revisions.

A watcher may get ``compacted`` only after a disk was full, and then all nodes must have compacted
those revisions.

A failing round keeps its evidence: logs, histories, the timed faults, and an HTML page that shows
the contradiction. ``test_faults.py`` is a short version that tests each fault, with slower
workloads between the faults (``pacing.py``).

``--profile heavy`` runs large values, large reads and bursts instead: see :mod:`.heavy`.
``--witness`` runs two nodes and a witness: see :mod:`.witness`.
"""
