"""The node's side of the witness, a record in shared storage that breaks ties between voters.

:mod:`anchor.raft` decides what is read and written. This package performs that I/O, and lets
operators choose the location. A node creates its ``WitnessService`` only when it first needs one.

===============  ===================================================================================
``service.py``   the entry point; adds the witness of ``--witness``, and resumes interrupted changes
``driver.py``    performs the core's reads and swaps in the background, and tests the storage
``memory.py``    keeps the newest record seen, to detect a rollback of the storage
``reporter.py``  emits an event when the state changes
``changes.py``   as leader, adds, replaces, resets and removes the witness
``vetting.py``   checks that every voter can use a location
``stores/``      the kinds of storage
===============  ===================================================================================
"""
