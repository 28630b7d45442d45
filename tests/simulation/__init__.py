"""Deterministic simulation of a whole cluster in one thread: network, disks and clocks.

``python -m tests.simulation --seeds 0:1000`` runs random simulations. A failing run is shrunk and
reported with the violated invariant, the minimal set of faults, the command that replays it, and a
space-time diagram of its last events (text and SVG).

Theory of operation
===================

Every event is scheduled on one ``Scheduler``, which is the only clock. Each actor has its own
``random.Random``, seeded from the run's seed and the actor's name. A seed therefore determines the
history on any machine, and removing one fault or client does not change the random choices of the
others. The last output line has a checksum of all events. It is the same for the same seeds in any
process.

The simulation runs the real Raft core (``anchor.raft``), the real state machine (``anchor.fsm``),
and the real code between core, log, network and clients: the replica, the write and read queues,
the leader's clock, forwarding, renewals, promotion and the snapshot policy. It simulates whatever
blocks or takes time: fsync, the network, snapshot transfers, and the greenlets that drive the node.

A run starts with a fault phase, in which the faults of its ``Plan`` are injected while clients read
and write. Then all faults are healed. Within bounded time the cluster must have one leader, the
same log and state on every member, and a response for every client.

These properties are checked:

- After every step: one leader per term, leaders only append, logs match, no committed entry is lost
  or replaced, no vote or acknowledgement is sent before it is durable, terms, votes and commit
  indexes never regress, configuration changes are legal, and state machine digests agree at each
  index.
- A reference model applies the committed log. Revisions, historical reads, watch events and the
  ranges returned to etcd clients must match the model.
- From protocol 7 on, disks store all but the shortest values apart from their keys. A disk has
  exactly those that a key or the history refers to.
- A renewal is acknowledged only if it was committed, and reports no live session as expired.
- Locks are acquired with the real client code. They are mutually exclusive and fair, and every
  waiter eventually acquires the lock. A semaphore never has more holders than any holder's limit.
  A block that has lost its lock never ends normally and unnoticed.
- Ticks are claimed with the real client code, under wrong clocks. No time goes to two processes.
- At the end, the history of all clients must be linearizable across all keys: no acknowledged write
  is lost or applied twice, no read is stale, and no transaction is partially visible.

With ``--witness``, the cluster has two or four voters and a witness whose storage is slow,
unreachable, loses responses, or loses the record. These properties are checked in addition:

- An entry is committed on a majority of disks, unless the record names holders that all have it.
- The record only moves forward, and no member writes to one that is lost or rolled back.
- After healing, every disk has every committed entry, the record names no holders, the cluster
  works without the witness, and it survives the next failure.

Layout
======

- ``plan.py`` draws a run from a seed, ``simulation.py`` executes it, and ``runner.py`` runs many
  seeds in parallel.
- ``witness_plan.py``, ``witness_checks.py`` and ``witness_recovery.py`` have the plans, invariants
  and final checks of runs with a witness.
- ``world/`` has the simulated nodes, disks, clocks, network and witness storage.
- ``faults/`` has the injected faults and administrative operations.
- ``workloads/`` has the clients: key-value, etcd, watch, TTL, lock and tick clients.
- ``checkers.py`` and ``reference.py`` check cluster-wide invariants and the reference model.
- ``report/`` shrinks a failing plan and draws its diagram.
- ``scenarios/`` has scripted runs for situations that random runs rarely reach.
"""
