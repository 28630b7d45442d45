"""One member's replica of the log and state. It executes the Raft core's output.

======================  ============================================================================
``replica.py``          processes each Ready: appends to the log, sends messages, applies entries
``writes.py``           batches client writes and tracks them until they are applied
``reads.py``            holds linearizable and lease reads until this member may serve them
``back_pressure.py``    decides which writes wait while the disk is behind
``batch_policy.py``     the interface that decides when the next batch starts
``auth_revision.py``    rejects writes that were authorized under outdated permissions
``leader_clock.py``     the time that a leader puts into entries, which drives lease and key expiry
``step_down.py``        how a leader with a hung disk gives up leadership
``auto_compaction.py``  enables revisions and compacts the MVCC history
``errors.py``           the errors that a node returns to clients
======================  ============================================================================

The package uses no greenlets and no clock, so the simulation runs the same code as
:mod:`anchor.node`.
"""
