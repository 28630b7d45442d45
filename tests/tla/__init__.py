"""Validates traces of the Raft core against a TLA+ specification.

``Raft.tla`` defines the steps that a server may take. The cores of real and simulated nodes record
their steps, and the model checker TLC must match each one to a step of the specification.

======================  =======================================================================
``Raft.tla``            the specification, and how it differs from Diego Ongaro's
``Trace.tla``           replays a trace against the specification, step by step
``recording.py``        a subclass of the core that records its steps
``recorded_node.py``    starts a node with that core
``simulations.py``      records simulations; ``clusters.py``: records clusters of real processes
``traces.py``           the trace format and its translation to TLA+
``checker.py``          runs TLC, and reports which traces are invalid and where
``trace_builder.py``    builds traces by hand, for the violations in ``test_controls.py``
``record_mutant.py``    records a simulation of a mutated core
======================  =======================================================================

Features of the core map to the specification as follows:

- Pre-votes, reads and responses without new information change no state, so they are not steps.
- The target of a leadership transfer campaigns like any other server, and a learner is a server
  that is in no configuration's voters.
- An append with many entries is one step. So is a snapshot, which counts as the leader's log from
  the first entry on, because all of it is committed. Compacted entries stay in TLC's log.
- A leader may step down at any time.
- A server that has lost its disk is a different server with the same name.

Restoring an older copy of a disk violates Raft's assumptions, and TLC rightly rejects it, so
simulations with that fault are skipped.
"""
