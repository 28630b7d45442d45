"""Measurements that the request path records. :mod:`anchor.node.monitoring` reports them.

====================  ==============================================================================
``timing.py``         the latencies of commits, applies and fsyncs, as histograms
``load_meter.py``     samples requests, for ``GET /top``
``watchers.py``       the watchers that are behind
``slow_requests.py``  the slow requests, for ``GET /slow``
``timeline.py``       what the node waited for at each moment, which explains a slow request
====================  ==============================================================================
"""
