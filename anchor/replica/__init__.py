"""One member's replica of log and state: carries out what the core decides.

====================  ==============================================================================
``replica.py``        takes each Ready of the core to the log, the other members, the state machine
``writes.py``         clients' writes: gathered into batches, until they are applied
``reads.py``          clients' reads: held until this member may answer them
``back_pressure.py``  which writes wait while the disk is behind
``batch_policy.py``           when the next round of either begins
``auth_revision.py``        whether writes were judged by all rights that count
``leader_clock.py``   the time that a leader puts into its entries: sessions end by it
``step_down.py``      how a leader with a hung disk hands over
``auto_compaction.py``     when changes are counted, and when old ones are forgotten
``errors.py``         what clients are told instead of a result
====================  ==============================================================================

No greenlets and no clock: the simulation drives the same code as :mod:`anchor.node`.
"""
