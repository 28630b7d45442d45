"""The heavy soak profile: ``python -m tests.soak --profile heavy --hours 1``.

It checks that a heavy client or one bad disk does not harm the other clients. It needs root, a C
compiler and Go.

:mod:`.profile` starts one three-node cluster after another (:mod:`.cluster`), with and without TLS.
Clients write before each cluster has formed (:mod:`.bootstrap`). The cluster is
then filled (:mod:`.dataset`) and runs a *round* (:mod:`.rounds`) of *steps* (:mod:`.steps`). A step
is one workload (:mod:`.workloads`) and at most one fault (:mod:`.faults`), so every violation has
one suspect. During each step, *bystanders* watch, renew leases and write small values through every
node (:mod:`.bystanders`, :mod:`.watchers`), and :mod:`.monitor` samples the nodes. The large
requests come from a Go program with etcd's own client (:mod:`.client`). In some workloads, one
client leaks until it reaches a limit (:mod:`.leaks`), and new clients then arrive (:mod:`.leaker`).

:mod:`.checks` has the limits, and decides after each step that

1. no election happened, unless the leader hung or lost power;
2. no request failed and no watch ended, unless the fault hit its node or the leader;
3. no lease of a healthy client expired;
4. every healthy watcher received every event, once, in order and in time;
5. no iteration of an event loop took 100 ms of CPU time;
6. every node stayed within the memory budget.

Listings must match the acknowledged writes, and the history of each round must be linearizable.

On a busy machine the checks stay sound in three ways: the nodes run at a higher priority, stalls
are measured in CPU time less pauses of the machine (:mod:`.pauses`), and delays
are measured with :mod:`tests.support.stopwatch`.
"""
