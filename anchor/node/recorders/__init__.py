"""Measurements that the request path records. :mod:`anchor.node.monitoring` reports them.

====================  ==============================================================================
``timing.py``         the latencies of commits and fsyncs, as histograms
``waits.py``          what the node waits for at each moment
``load_meter.py``     samples requests, for ``GET /top``
``load_window.py``    keeps the counts of the last minute
``slow_requests.py``  the slow requests, for ``GET /slow``
====================  ==============================================================================
"""
