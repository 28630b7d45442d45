"""Decides when the next round of writes or of linearizable reads starts (group commit).

``policy.py`` waits for returning clients, ``idle_flush.py`` waits for the event loop to drain its
sockets, and ``wan_pipelining.py`` overlaps rounds when members are far apart.
"""
