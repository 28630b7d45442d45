"""Counts the recent load on a node by key, prefix and client, for ``GET /top``.

A protocol adapter calls ``meter.sample(size_bytes)`` once for each request that it has served. If
that returns a weight, it works out which keys the request touched and calls ``meter.record``. Most
requests of a busy node pay only for one subtraction and one comparison.

===============  ==========================================================================
``meter.py``     decides which requests are sampled
``accesses.py``  the keys and ranges that a request touches
``window.py``    the counts of the last minute, in fixed memory
``watchers.py``  the watchers that are behind
``report.py``    a member's report, and how the reports of all members are merged
===============  ==========================================================================

``python -m tests.benchmarks.load_meter`` measures the cost.
"""
