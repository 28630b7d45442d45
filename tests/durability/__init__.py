"""Checks that a power cut loses no file that anchor has finished, and leaves none half written.

A real power cut rarely shows a missing sync, because any later sync commits the whole journal of
ext4. So nodes and every subcommand that writes files run under strace (``tracing.py``), and their
system calls are replayed on a disk that keeps only what was synced (``disk.py``, with the rules).

That a write is in the Raft log before it is acknowledged is left to the simulation and the soak
test, because this check does not look at sockets.
"""
