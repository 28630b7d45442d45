"""The load test behind ``anchor.pyz bench`` and ``POST /bench``.

1. Make a :class:`plan.Plan`. A node does that, because it knows how much room the cluster has.
2. Create an :class:`engine.Benchmark` with a :class:`engine.Target`, which sends the requests:
   over the network in the command line, and within the process on a node.
3. Call ``start``, then ``wait`` and ``progress`` until it has finished, and then ``result``.

:mod:`anchor.reports.bench` formats the result.
"""
