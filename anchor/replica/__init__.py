"""One member's replica of the log and state. It executes the Raft core's output.

Start at ``replica.py``; ``writes.py`` and ``reads.py`` hold the client requests that wait for it.
The package uses no greenlets or clocks, so the simulation runs the same code as :mod:`anchor.node`.
"""
